#!/usr/bin/env bash
# Usage: test-wheel.sh DIRECTORY PYTEST-ARGUMENT...
# Runs tests against the wheel that build-wheel.sh has installed in DIRECTORY. They run in a copy
# without the sources. Upgrade tests take old versions from git.
set -euo pipefail
directory=$1 root=$PWD
shift

"$directory/bin/python" -m pip install --quiet "$(echo "$directory"/dist/*.whl)[dev]"
mkdir "$directory/copy"
cp -r tests tools bench deploy docs examples README.md pyproject.toml "$directory/copy"
ln -s "$root/build" "$directory/copy/build"
cd "$directory/copy"
GIT_DIR=$root/.git ../bin/python -m pytest -rs "$@"
