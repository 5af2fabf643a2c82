"""Callers of one semaphore or shared lock that arrive at random, however long the earlier ones take."""

import contextlib
import itertools
import json
import random
import statistics
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

from connection import Api
from results import Figures

MAX_CALLERS = 400
TARGETS = {"A slot": "/semaphores/k?limit=256", "A reader": "/locks/k?mode=shared"}
TARGETS |= {f"{name}, with `wait`": f"{target}&wait=10s" for name, target in TARGETS.items()}


class Arrivals(contextlib.ExitStack):
    """Acquires `target` at the gateways in turn, `rate` times a second, and releases each grant after `hold` seconds.

    A `*` in the target stands for the number of the caller. The end of the block waits for the callers that have arrived.
    """

    def __init__(self, gateways: list[str], target: str, rate: int, hold: float) -> None:
        super().__init__()
        self.statuses: list[int] = []
        self.acquires: list[float] = []
        """The seconds from each caller's arrival to its grant."""
        self.cycles: list[float] = []
        """The same, to the end of its release."""
        self._target, self._hold = target, hold
        self._idle: dict[str, list[Api]] = {gateway: [] for gateway in gateways}
        self._stop = threading.Event()
        threads = self.enter_context(ThreadPoolExecutor(MAX_CALLERS))
        self.callback(threads.submit(self._arrive, threads, rate).result)
        self.callback(self._stop.set)

    def _arrive(self, threads: ThreadPoolExecutor, rate: int) -> None:
        chance, due = random.Random(1), time.monotonic()
        calls: list[Future[None]] = []
        for gateway in itertools.cycle(self._idle):
            due += chance.expovariate(rate)
            if self._stop.wait(due - time.monotonic()):
                break
            calls.append(threads.submit(self._call, gateway, self._target.replace("*", str(len(calls))), due))
        for call in calls:
            call.result()

    def _call(self, gateway: str, target: str, due: float) -> None:
        try:
            api = self._idle[gateway].pop()
        except IndexError:
            api = Api(gateway, timeout=30)
        if lease := self._send(api, "POST", target).get("lease_id"):
            self.acquires.append(time.monotonic() - due)
            time.sleep(self._hold)
            self._send(api, "DELETE", f"{target.partition('?')[0]}?lease_id={lease}")
            self.cycles.append(time.monotonic() - due)
        self._idle[gateway].append(api)

    def _send(self, api: Api, method: str, target: str) -> Figures:
        api.request(method, target)
        response = api.getresponse()
        self.statuses.append(response.status)
        return dict(json.load(response))


def measure_sharing(gateways: list[str], target: str) -> Figures:
    """Lets 200 callers a second arrive for three seconds. Each holds the lock for 100 ms."""
    hold, begun = 0.1, time.monotonic()
    with Arrivals(gateways, target, 200, hold) as callers:
        time.sleep(3)
    percentiles = statistics.quantiles(callers.acquires, n=100)
    return {
        "per_second": round(len(callers.acquires) / (time.monotonic() - begun - hold)),
        "p50_us": round(percentiles[49] * 1e6),
        "p99_us": round(percentiles[98] * 1e6),
        "refused": len(callers.statuses) - callers.statuses.count(200),
    }
