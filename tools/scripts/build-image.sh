#!/usr/bin/env bash
# Builds the container image, and saves it in dist/.
set -euo pipefail
version=$(sed -n 's/^VERSION = "\(.*\)"/\1/p' rafter_core/release.py)

mkdir -p dist
docker build --file deploy/Dockerfile --tag "rafter:$version" .
docker save --output "dist/rafter-$version-image.tar" "rafter:$version"
