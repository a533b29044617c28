#!/usr/bin/env bash
# Usage: test-library.sh PYTHON
# Builds the compiled wheel, installs it without extras, and runs a library example on it.
set -euo pipefail
python=$1 outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT
unset PYTHONPATH

"$python" -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$outside" .
"$python" -m venv "$outside/venv"
cp examples/counter.py "$outside"
cd "$outside"
venv/bin/python -m pip install --quiet ./*.whl
venv/bin/python -c 'import rafterd.testing, rafter_kv.compilation as build; assert build.is_compiled()'
timeout 60 venv/bin/python counter.py
