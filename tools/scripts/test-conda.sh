#!/usr/bin/env bash
# Usage: test-conda.sh PREFIX
# Runs a library example and a server on conda-forge's Python 3.14, which it installs in PREFIX.
# That Python has neither os.memfd_create nor file seals, so shards are linked by sockets.
set -euo pipefail
root=$PWD bin=$1/bin
# A loopback address of its own lets this run beside the other tests.
host=127.0.3.14

[[ -d $bin ]] || micromamba create --quiet --yes --prefix "$1" \
  --override-channels --channel conda-forge python=3.14 pip
outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT
unset PYTHONPATH
"$bin/python" -m pip install --quiet '.[server]'
cd "$outside"

sed "s/127.0.0.1/$host/g" "$root/examples/counter.py" > counter.py
timeout 60 "$bin/python" counter.py

timeout 60 "$bin/rafterd" --shards 2 --log-level warning --data-dir server \
  --client-listen $host:22880 --peer-listen $host:22885 --http-listen $host:22889 &
server=$!
trap 'kill $server && wait $server; rm -rf "$outside"' EXIT
until [[ $(redis-cli -h $host -p 22880 MSET a 1 b 2 c 3 d 4 2> /dev/null) == OK ]]; do
  kill -0 $server
  sleep 1
done
[[ $(redis-cli -h $host -p 22880 MGET a b c d | xargs) == '1 2 3 4' ]]
