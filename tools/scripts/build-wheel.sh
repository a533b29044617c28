#!/usr/bin/env bash
# Usage: build-wheel.sh compiled|interpreted BUILD-PYTHON PYTHON DIRECTORY
# Builds a wheel, and checks it in a new environment of PYTHON in DIRECTORY. Then copies it to dist/.
set -euo pipefail
kind=$1 build_python=$2 python=$3 directory=$4 root=$PWD

rm -rf "$directory"
"$build_python" -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$directory/dist" .
"$python" -m venv "$directory"
cd "$directory"
bin/python -m pip install --quiet "$(echo dist/*.whl)[server]"

bin/rafterd config check "$root/deploy/rafterd.toml"
bin/rafterd --version | grep "^$kind"
bin/rafterd unit | grep '^ExecStart='
bin/rafter-cli version
bin/python - << 'END'
import rafter_core, rafter_storage, rafter_transport, rafter_kv, rafterd.shard.main
from importlib.metadata import files

assert sum(str(path).endswith("py.typed") for path in files("rafter")) == 5
END

mkdir -p "$root/dist"
cp dist/*.whl "$root/dist"
