name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  tests:
    uses: ./.github/workflows/ci.yml
  wheels:
    needs: tests
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, machine: x86_64}
          - {runner: ubuntu-24.04-arm, machine: aarch64}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: The tag is the version
        run: grep -Fx "VERSION = \"${GITHUB_REF_NAME#v}\"" rafter_core/release.py
      - name: Build the wheels for glibc 2.28 and later
        run: >-
          docker run --rm --user "$(id -u):$(id -g)" --env HOME=/tmp
          --volume "$PWD:/source" --workdir /source quay.io/pypa/manylinux_2_28_${{ matrix.machine }}
          compiling/dist.sh python3.11 python3.12 python3.13 python3.14
      - name: Keep one sdist and one pure-Python wheel
        if: matrix.machine != 'x86_64'
        run: rm dist/*.tar.gz dist/*-none-any.whl
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.machine }}
          path: dist
  assets:
    needs: wheels
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - run: make image
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' dist/*
        env:
          GH_TOKEN: ${{ github.token }}
