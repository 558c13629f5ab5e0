#!/bin/sh
# Runs `cstore dev` in a temporary directory for the Python and Node.js packages, then deletes the directory.
# Usage: sh supervise.sh CSTORE [DEV_OPTION...]
#
# The replica set stops when standard input delivers a line or is closed, so also when the calling process is killed. The caller
# starts this script in a new session, where signals for its own process group do not reach it. Standard output is that of
# `cstore dev`, followed by its standard error once all members have exited.

cstore=$1
shift
directory=$(mktemp -d "${TMPDIR:-/tmp}/cstore-test.XXXXXX" 2>&1) || { printf '%s\n' "$directory" && exit 1; }
trap : HUP INT TERM

exec 3<&0 4>&1
messages=$(
    exec 2>&1
    # The members inherit descriptor 5, so this substitution waits for them even if `cstore dev` is killed.
    "$cstore" dev --data-dir "$directory" "$@" 5>&1 >&4 &
    server=$!
    { read -r _; kill "$server"; } <&3 >/dev/null 2>&1 4>&- &
    wait "$server"
    kill "$!" 2>/dev/null
)
rm -rf "$directory"
printf '%s\n' "$messages"
