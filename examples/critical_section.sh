#!/bin/sh
# Critical section: only one process at a time runs a command.
#
# redlockd waits for the lock, renews it while the command runs, and releases it at the end. If the lock is lost, redlockd ends the
# command before another process can get the lock.
#
# Prints: no other process is here
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# The first process stays in the section until the file `inside` is removed.
redlockd lock examples/critical-section -- sh -c 'touch inside; while [ -e inside ]; do sleep 0.05; done' &
until [ -e inside ]; do kill -0 $!; sleep 0.05; done

# A rival is refused meanwhile, with exit code 121.
code=0
redlockd lock examples/critical-section --no-wait --quiet -- true || code=$?
rm inside
wait $!
test "$code" -eq 121
echo "no other process is here"
