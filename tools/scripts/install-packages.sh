#!/usr/bin/env bash
# Usage: install-packages.sh [COMMAND:]PACKAGE...
# Installs Debian packages, except those that are installed or whose command is there already.
set -euo pipefail
retry=$(dirname "$0")/retry.sh

missing=()
for each in "$@"; do
  [[ $each == *:* ]] && command -v "${each%:*}" > /dev/null && continue
  [[ $(dpkg-query --show --showformat '${db:Status-Status}' "${each#*:}" 2>&1) == installed ]] \
    || missing+=("${each#*:}")
done
((${#missing[@]})) || exit 0

echo "Installing ${missing[*]}"
"$retry" apt-get update -qq || true  # the lists that are there may do
RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive \
  "$retry" apt-get install -y -qq --no-install-recommends "${missing[@]}" > /dev/null
