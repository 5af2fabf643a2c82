"""The namespaces in which the tests run: only loopback, a directory in memory, and no process that outlives them."""

import fcntl
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[3]
STATE = Path(os.environ["TEST_STATE"])
# Every address of 10.96.0.0/16 is on the loopback device. This one belongs to the control plane.
HOST = "10.96.255.1"
Json = Any
T = TypeVar("T")


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def in_background(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def eventually(what: str, attempt: Callable[[], T | None]) -> T:
    """Returns the first true result. Gives up before a quarantine of five minutes would have ended by itself."""
    deadline = time.monotonic() + 200
    while not (result := attempt()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.25)
    return result


@contextmanager
def exclusively(name: str) -> Iterator[None]:
    """Excludes other threads and processes that use the same name."""
    with open(STATE / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
