#!/usr/bin/env bash
# Builds dist/: an sdist, a pure-Python wheel, and from the sdist a compiled manylinux wheel for each
# Python that is named. Each compiled wheel must then serve, without a compiler or the checkout.
set -euo pipefail
root=$PWD work=$(mktemp -d)
trap 'kill $(jobs -p) 2> /dev/null && wait; rm -rf "$work"' EXIT
unset PYTHONPATH
rm -rf dist

"$1" -m venv "$work/tools"
"$work/tools/bin/pip" install --quiet --constraint constraints.txt auditwheel build
RAFTER_COMPILE=0 "$work/tools/bin/python" -m build --outdir dist . > /dev/null
cd "$work"

for python in "$@"; do
  rm -rf venv raw wheel data
  "$python" -m venv venv
  RAFTER_COMPILE=1 RAFTER_PROFILE=1 venv/bin/pip wheel --quiet --no-cache-dir --no-deps \
    --wheel-dir raw "$root"/dist/*.tar.gz
  # No library has to be bundled, so patchelf is not needed.
  tools/bin/auditwheel repair --patcher none --wheel-dir wheel raw/*.whl

  SECONDS=0 host=127.0.3.15
  PATH=$work/venv/bin pip install --quiet --only-binary :all: "$(echo wheel/*.whl)[server]"
  PATH=$work/venv/bin rafterd --shards 2 --log-level warning --data-dir data \
    --client-listen $host:22880 --peer-listen $host:22885 --http-listen $host:22889 &
  until venv/bin/rafter-cli --endpoints $host:22880 put greeting hello 2> error; do
    kill -0 $!
    ((SECONDS < 300)) || { cat error >&2; exit 1; }
    sleep 0.2
  done
  echo "Installed and serving after $SECONDS s"
  venv/bin/rafterd --version | grep '^compiled'
  kill $!
  wait $!
  mv wheel/*.whl "$root/dist"
done
ls "$root/dist"
