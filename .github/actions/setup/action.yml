name: Set up
description: Installs Python, micromamba and the programs that the tests use.
inputs:
  python:
    description: The Python version.
    default: "3.11"
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - uses: actions/setup-python@v5
      with:
        python-version: ${{ inputs.python }}
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" && make tools transcripts
      shell: bash
