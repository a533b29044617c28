name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
env:
  RAFTER_COMPILE: "1"
jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      image: python:${{ matrix.python }}-bookworm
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
      - run: make lint test-library test SLOW=1
  # It compiles nothing, so it need not wait for the build.
  lowest:
    runs-on: ubuntu-24.04
    container:
      image: python:3.11-bookworm
      options: --init --cap-add SYS_PTRACE --shm-size 1g
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: make test-lowest-sample
  # The library alone. This job has not run yet.
  macos:
    runs-on: macos-latest
    timeout-minutes: 20
    env:
      RAFTER_COMPILE: "0"
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
      - run: python -m pip install ".[dev]"
      - run: python examples/counter.py
      # The shared fixtures are for Linux. Unix sockets need short paths.
      - run: python -m pytest --noconftest --basetemp=/tmp/rafter -m "not long" tests/daemon/library/api tests/daemon/objects
