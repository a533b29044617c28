name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  tests:
    uses: ./.github/workflows/ci.yml
  assets:
    needs: tests
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - name: The tag is the version
        run: grep -Fx "VERSION = \"${GITHUB_REF_NAME#v}\"" rafter_core/release.py
      - name: Build the wheels for glibc 2.28 and later
        run: >-
          docker run --rm --user "$(id -u):$(id -g)" --env HOME=/tmp
          --volume "$PWD:/source" --workdir /source quay.io/pypa/manylinux_2_28_x86_64
          compiling/dist.sh python3.11 python3.12 python3.13 python3.14
      - run: make image
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' dist/*
        env:
          GH_TOKEN: ${{ github.token }}
