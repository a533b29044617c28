name: Long tests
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
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target: [test-all, test-lowest, mutants, sim, nemesis, soak, fuzz, crash, diff-redis]
        python: ["3.11"]
        include:
          - {target: test-all, python: "3.14"}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests run old versions
      - uses: ./.github/actions/setup
      - run: make ${{ matrix.target }} SEED=${{ github.run_number }} FROM=${{ github.run_number }}000
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ matrix.target }}-${{ matrix.python }}
          if-no-files-found: ignore
          path: |
            build/nemesis
            build/soak
