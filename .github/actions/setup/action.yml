name: Set up
description: Installs micromamba and the programs that the tests use. Python comes with the job's image.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" && make tools transcripts
      shell: bash
