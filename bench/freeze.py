"""Measures how long callers wait when one server freezes. Its connections stay open, as when a machine hangs."""

import base64
import contextlib
import http.client
import importlib
import itertools
import json
import os
import secrets
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from connection import Api
from results import Figures

# Several, so that the freeze interrupts acquires as well as releases.
CALLERS = 8
WARM_UP_SECONDS = 0.3
# Longer than `node_timeout`. The server then stays frozen until every caller has finished its cycle.
FROZEN_SECONDS = 1.5
# A follower forwards a request to the frozen leader, and would wait 7 s for the result. Only a retry reaches the new leader.
ETCD_TIMEOUT_SECONDS = 0.1
ETCD_ATTEMPTS = 300
# Longer than the followers wait for their leader, so that no session ends.
ZOOKEEPER_SESSION_SECONDS = 30

Cycle = Callable[[], object]


def redlockd_caller(gateway: str) -> Cycle:
    """Returns a function that acquires and releases a lock, without retries."""
    api, key = Api(gateway), secrets.token_hex(8)
    return lambda: api.call("DELETE", api.acquire(key))


def etcd_caller(follower: str) -> Cycle:
    """Returns a function that makes the two writes of a free lock, and retries each until it succeeds."""
    api, key = Api(follower, ETCD_TIMEOUT_SECONDS), base64.b64encode(secrets.token_bytes(8)).decode()

    def send(path: str, **fields: str) -> Figures:
        for _ in range(ETCD_ATTEMPTS):
            with contextlib.suppress(TimeoutError, http.client.HTTPException):
                return api.call("POST", f"/v3/{path}", json.dumps(fields))
            api.close()
            time.sleep(0.01)
        raise TimeoutError(f"etcd has failed {ETCD_ATTEMPTS} attempts of {path}")

    lease = send("lease/grant", TTL="600")["ID"]
    return lambda: (send("kv/put", key=key, lease=lease), send("kv/deleterange", key=key))


def zookeeper_caller(follower: str, cleanup: contextlib.ExitStack) -> Cycle:
    """Returns a function that acquires and releases a lock with kazoo's recipe, which retries after a lost connection."""
    # Imported late, because bench/run installs it first.
    kazoo = importlib.import_module("kazoo.client")
    retry = {"max_tries": -1, "delay": 0.01, "backoff": 1}
    session = kazoo.KazooClient(follower, timeout=ZOOKEEPER_SESSION_SECONDS, connection_retry=retry, command_retry=retry)
    session.start()
    cleanup.callback(session.stop)
    lock = session.Lock(f"/{secrets.token_hex(8)}")
    return lambda: (lock.acquire(), session.retry(lock.release))


def measure_freeze(process: int, caller: Callable[[], Cycle]) -> Figures:
    """Freezes a process under load. Returns the longest time in which no caller finished a cycle, and the slowest cycle."""
    stop = threading.Event()

    def repeat(cycle: Cycle) -> list[float]:
        times = [time.monotonic()]
        while not stop.is_set():
            cycle()
            times.append(time.monotonic())
        return times

    cycles = [caller() for _ in range(CALLERS)]
    with ThreadPoolExecutor(CALLERS) as pool:
        try:
            running = pool.map(repeat, cycles)
            time.sleep(WARM_UP_SECONDS)
            frozen_at = time.monotonic()
            os.kill(process, signal.SIGSTOP)
            time.sleep(FROZEN_SECONDS)
            stop.set()
            ends = list(running)
        finally:
            stop.set()
            os.kill(process, signal.SIGCONT)

    def longest_gap(times: list[float]) -> int:
        return round(1e6 * max(later - earlier for earlier, later in itertools.pairwise(times) if later > frozen_at))

    return {"pause_us": longest_gap(sorted(itertools.chain(*ends))), "slowest_us": max(map(longest_gap, ends))}
