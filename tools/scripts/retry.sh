#!/usr/bin/env bash
# Usage: retry.sh COMMAND...
# Gives a download three attempts.
"$@" || { sleep 5; "$@"; } || { sleep 30; "$@"; }
