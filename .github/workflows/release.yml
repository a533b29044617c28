name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  assets:
    runs-on: ubuntu-22.04 # the oldest glibc that the wheels may need
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: The tag is the version
        run: grep -Fx "VERSION = \"${GITHUB_REF_NAME#v}\"" rafter_core/release.py
      - uses: actions/setup-python@v5
        with:
          python-version: |
            3.11
            3.12
            3.13
            3.14
      - run: make dist image PYTHONS='python3.11 python3.12 python3.13 python3.14'
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' dist/*
        env:
          GH_TOKEN: ${{ github.token }}
