# shellcheck shell=bash
# Functions that build and start a gateway. Source this file in the root of the repository.

# Runs a test program that has no time limit of its own. SIGINT lets it stop its servers.
# It stays in the process group of the caller, where Ctrl-C and the gate reach it.
with_deadline() { timeout --foreground --verbose --signal INT --kill-after 10s 15m "$@"; }

# Builds the debug program and the examples. Sets $redlockd to the path of that program, or to TEST_PROGRAM.
build_redlockd() {
    tests/install cc=gcc cc=libc6-dev
    # Without --examples, cargo would resolve other features than the tests, and compile the dependencies again.
    cargo build --locked --quiet --bin redlockd --examples
    # shellcheck disable=SC2034 # The caller reads it.
    redlockd=${TEST_PROGRAM:-$PWD/target/debug/redlockd}
}

# Starts a gateway with an embedded node on a free port: start_gateway PROGRAM [OPTION...]
# Sets $url, and $scratch to a temporary directory. An EXIT trap stops the gateway and removes the directory.
start_gateway() {
    scratch=$(mktemp -d)
    touch "$scratch/log"
    "$@" --listen 127.0.0.1:0 --data-dir "$scratch/data" --node-timeout 5s --drain-delay 0s 2>"$scratch/log" &
    gateway=$!
    trap 'kill -INT "$gateway" 2>/dev/null || true; wait "$gateway" || true; rm -rf "$scratch"' EXIT
    for _ in $(seq 600); do
        url=$(grep -o 'listening on http://[0-9.:]*' "$scratch/log" | cut -d' ' -f3) && break
        sleep 0.1
    done
    [ -n "$url" ] || { cat "$scratch/log"; exit 1; }
}
