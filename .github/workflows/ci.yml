name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
env:
  RAFTER_COMPILE: "1"
jobs:
  test:
    runs-on: ubuntu-22.04
    container:
      image: buildpack-deps:bookworm
      options: --init --cap-add SYS_PTRACE --shm-size 1g
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests run old versions
      - uses: ./.github/actions/setup
        with:
          python: ${{ matrix.python }}
      - run: make lint test-library test
      - run: make test-lowest
        if: matrix.python == '3.11'
