"""Makes the calls of the pressure benchmark with the Python client. See ../callers.py."""

import logging
import os
import sys
import threading

import redlockd

logging.basicConfig()
locks = redlockd.Client()


def say(event: str, key: str) -> None:
    """Prints a line with one write, so that the lines of threads do not mix."""
    os.write(sys.stdout.fileno(), f"{event} {key}\n".encode())


def call(key: str) -> None:
    say("started", key)
    is_kept = key.startswith("held/")
    try:
        with locks.lock(key, ttl=int(os.environ["HELD_SECONDS"]) if is_kept else 30, wait=5) as lease:
            say("granted", key)
            while is_kept:
                lease.sleep(1)
    except redlockd.RedlockdError:
        say("failed", key)


for line in sys.stdin:
    threading.Thread(target=call, args=[line.strip()], daemon=True).start()
