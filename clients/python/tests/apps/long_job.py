"""A WSGI application that takes a lock at import, and works for three TTLs in each request."""

import time
from collections.abc import Callable
from contextlib import suppress

import redlockd

TTL = 3
locks = redlockd.Client()

with locks.lock("migration"):
    pass
# A worker hangs if uWSGI forks while a thread has the GIL. After this pause, the client's threads sleep for an hour.
time.sleep(3)


def application(environ: object, start_response: Callable[..., object]) -> list[bytes]:
    outcome = b"alone"
    with locks.lock("job", ttl=TTL, wait=20):
        for _ in range(3 * TTL):
            time.sleep(1)
            with suppress(redlockd.Locked), locks.lock("job", wait=0):
                outcome = b"beside a rival"
    start_response("200 OK", [])
    return [outcome]
