#!/usr/bin/env bash
# Usage: in-turn.sh 'TARGET [VARIABLE=VALUE]...'...
# Makes each target, also after one has failed, and lists the results. Exits with 1 after a failure.
set -uo pipefail

status=0 results=()
for target in "$@"; do
  echo "== make $target"
  SECONDS=0 result=passed
  read -ra words <<< "$target"
  "${MAKE:-make}" --no-print-directory "${words[@]}" || result=FAILED status=1
  results+=("$(printf '%s %5d s  make %s' "$result" "$SECONDS" "$target")")
done
printf '%s\n' "${results[@]}"
exit "$status"
