#!/usr/bin/env python3
"""A lock inside a service: the client renews the lock while the work goes on, and the work stops when the lock is lost.

The work asks before each step whether the lock is still held. That asks only the clock, so it costs nothing. A step that has begun
goes on, so keep steps short, and let the data refuse old fencing tokens.

Needs the client: pip install ./clients/python
Prints: stopped, because the lock was lost
"""
import sys
import urllib.request

import redlockd

GATEWAY = sys.argv[1] if len(sys.argv) > 1 else "http://127.0.0.1:8080"
LOCK = "examples/service"


def take_away(token):
    """What an operator does if a service hangs. With the token, a repeated request spares the next holder."""
    url = f"{GATEWAY}/locks/{LOCK}?force=true&fencing_token={token}&reason=it+hangs"
    urllib.request.urlopen(urllib.request.Request(url, method="DELETE")).close()


steps = 0
try:
    with redlockd.Client(GATEWAY).lock(LOCK, ttl=6, wait=30) as lease:
        while True:
            lease.check()
            steps += 1  # Here is the work. Send lease.token along with each write.
            if steps == 3:
                take_away(lease.token)
            lease.sleep(0.1)
except redlockd.Lost:
    print("stopped, because the lock was lost")
