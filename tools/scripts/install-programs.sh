#!/usr/bin/env bash
# Usage: install-programs.sh PYTHON DIRECTORY
# Installs the Redis applications that tests/programs runs. Those for Node.js need npm.
set -euo pipefail
python=$1 programs=$2 retry=$(dirname "$0")/retry.sh

pip_install() { "$retry" "$programs/bin/python" -m pip install --quiet "$@"; }
npm_install() { "$retry" npm install --loglevel error --no-audit --no-fund --no-save "$@"; }

"$python" -m venv --clear "$programs"
pip_install --constraint constraints.txt --upgrade pip
pip_install --requirement tests/programs/requirements.txt
# These need an older redis-py than the others.
pip_install --target "$programs/arq" 'arq>=0.26'
pip_install --target "$programs/langgraph" 'langgraph>=1' 'langgraph-checkpoint-redis>=0.5'

command -v npm > /dev/null || exit 0
npm_install --prefix "$programs" \
  bullmq@6 connect-redis@9 express@5 express-session@1 ioredis@5 redis@5 redlock@4 \
  bull@4 socket.io@4 @socket.io/redis-adapter@8
# These need an older node-redis.
npm_install --prefix "$programs/search" @langchain/core@1 @langchain/redis@1 redis@4 redis-om@0.4
