name: Campaigns
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  RAFTER_COMPILE: "1"
jobs:
  campaign:
    runs-on: ubuntu-24.04
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --init --cap-add SYS_PTRACE --shm-size 1g
    timeout-minutes: 90 # with the installation and the build
    strategy:
      fail-fast: false
      matrix:
        target:
          [sim-fresh, sim-fresh-small, test-all-units, test-all-sim, test-all-cluster, test-lowest,
           mutants-simulation, mutants-tests, nemesis, soak, fuzz, fuzz-lua, crash, crash-real, diff-redis]
        python: ["3.11"]
        include:
          - {target: test-all-units, python: "3.14"}
          - {target: test-all-sim, python: "3.14"}
          - {target: test-all-cluster, python: "3.14"}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests run old versions
      - uses: ./.github/actions/setup
      - run: make ${{ matrix.target }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ matrix.target }}-${{ matrix.python }}
          if-no-files-found: ignore
          path: |
            build/nemesis
            build/soak
