"""Counts the syncs of Redis servers with strace, by what they write to the append-only file."""

import contextlib
import re
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from connection import Api
from results import Figures

LOCKS = 30
# Longer than the delay of a copy, so that no two operations share a sync.
PAUSE_SECONDS = 0.05
# The interval of rehearsals, so that a wait includes one.
WAIT_SECONDS = 5
HIGH_WATER_KEY, REHEARSAL_KEY = "redlockd:hw", "redlockd:lock:redlockd:rehearsal"


def purpose(written: str) -> str:
    """Returns whether a sync is for `locks` or `background`, given the commands before it as strace prints them."""
    for command, key in re.findall(r"\*\d+\\r\\n\$\d+\\r\\n(\w+)\\r\\n\$\d+\\r\\n([^\\]+)", written):
        is_expiry = command == "DEL" and key.startswith("redlockd:fence:")
        if not is_expiry and key not in (HIGH_WATER_KEY, REHEARSAL_KEY):
            return "locks"
    return "background"


class CannotTrace(Exception):
    """strace may not attach to a server."""


@contextlib.contextmanager
def counting(process: int, trace: Path, syncs: Counter[str]) -> Iterator[None]:
    """Adds the syncs that a server makes during the block to `syncs`."""
    command = ["strace", f"--attach={process}", "--trace=write,fdatasync", "--string-limit=100000", f"--output={trace}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        try:
            if strace.stderr and "attached" not in (line := strace.stderr.readline()):
                raise CannotTrace(f"{line}Counting syncs needs root, or kernel.yama.ptrace_scope=0.")
            yield
        finally:
            strace.terminate()
            strace.wait()
    syncs.update(purpose(written) for _, written in re.findall(r"(?m)^write\((\d+), (.*)\nfdatasync\(\1\)", trace.read_text()))


def measure_syncs(gateway: str, processes: list[int], directory: Path, load: Callable[..., Figures]) -> Iterator[Figures]:
    """Yields the syncs of all servers together, for each kind of operation. `load` runs the load client with more options."""

    def count(case: str, steps: int, step: Callable[[int], object], operations_per_step: int = 1) -> Figures:
        syncs = Counter(locks=0, background=0)
        with contextlib.ExitStack() as stack:
            for process in processes:
                stack.enter_context(counting(process, directory / f"{process}.trace", syncs))
            begun = time.monotonic()
            for number in range(steps):
                step(number)
                time.sleep(PAUSE_SECONDS)
            seconds = round(time.monotonic() - begun, 2)
        return {"case": case, "operations": steps * operations_per_step, "seconds": seconds, **syncs}

    api, leases = Api(gateway), list[str]()
    yield count("No request", 1, lambda _: time.sleep(WAIT_SECONDS))
    yield count("Acquire and copy", LOCKS, lambda number: leases.append(api.acquire(f"k{number}")))
    yield count("Extension", LOCKS, lambda number: api.call("PUT", leases[number]))
    yield count("Refused acquire", LOCKS, lambda number: api.call("POST", f"/locks/k{number}", status=423))
    yield count("Read", LOCKS, lambda number: api.call("GET", f"/locks/k{number}"))
    yield count("Waiting for a held lock", 1, lambda _: api.call("POST", f"/locks/k0?wait={WAIT_SECONDS}s", status=423))
    yield count("Release after the copy", LOCKS, lambda number: api.call("DELETE", leases[number]))
    yield count("Acquire and release, 1 caller", 1, lambda _: load("--cycles=300"), 300)
    yield count("Acquire and release, 64 callers", 1, lambda _: load("--callers=64", "--cycles=50"), 64 * 50)
    yield count("Grant to one of 64 waiters", 1, lambda _: load("--callers=64", "--cycles=5", "--work=contended"), 64 * 5)
