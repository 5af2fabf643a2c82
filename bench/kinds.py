"""Times an acquire and a release of each kind of lock, through each client and the command.

A program `drivers/cycle.*` reads one `Order` per line, as JSON. It runs the cycles, and prints their median in microseconds.
"""

import dataclasses
import json
import os
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

PLAIN = "Plain HTTP"
# The kinds take turns this often within a round, because the machine's speed drifts.
TURNS = 5
# Node.js compiles a function only after many calls.
WARM_UP_CYCLES = 500
COMMAND_CYCLES = 5


@dataclass(frozen=True)
class Order:
    keys: list[str]
    plain: bool = False
    """Whether to use the language's own HTTP library, over a kept connection, instead of the client."""
    shared: bool = False
    limit: int | None = None
    metadata: dict[str, str] = field(default_factory=dict)
    cycles: int = 40


KINDS = {
    PLAIN: Order(["orders/plain"], plain=True),
    "Exclusive": Order(["orders/exclusive"]),
    "Reader": Order(["orders/reader"], shared=True),
    "Slot": Order(["orders/slot"], limit=8),
    "Set of 16": Order([f"orders/{number}" for number in range(16)]),
    "Large": Order(["orders/" + "k" * 493], metadata={f"field{number}": "some value, " * 7 for number in range(10)}),
}
# The command takes no sets.
COMMAND_KINDS = {kind: order for kind, order in KINDS.items() if len(order.keys) == 1}

Timer = Callable[[Order], float]
"""Returns the median time of an order's cycles, in microseconds."""


@contextmanager
def client_timer(command: list[str], settings: dict[str, str]) -> Iterator[Timer]:
    """Starts a driver, and warms it up."""
    with subprocess.Popen(command, env=os.environ | settings, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as driver:

        def timer(order: Order) -> float:
            print(json.dumps(dataclasses.asdict(order)), file=driver.stdin, flush=True)
            return float(next(driver.stdout or iter([])))

        for order in KINDS.values():
            timer(dataclasses.replace(order, cycles=WARM_UP_CYCLES))
        yield timer


def command_timer(program: Path, settings: dict[str, str]) -> Timer:
    """Times `redlockd lock KEY -- true`. Its plain cycle is two runs of curl."""

    def commands(order: Order) -> list[list[str | Path]]:
        if order.plain:
            url = f"{settings['REDLOCKD_SERVER']}/locks/{order.keys[0]}?lease_id={os.urandom(16).hex()}"
            return [["curl", "--silent", "--fail", "-X", method, url] for method in ("POST", "DELETE")]
        options = [f"--metadata={name}={value}" for name, value in order.metadata.items()]
        options += ["--shared"] if order.shared else [f"--limit={order.limit}"] if order.limit else []
        return [[program, "lock", *order.keys, *options, "--", "true"]]

    def cycle(order: Order) -> float:
        begun = time.perf_counter()
        for command in commands(order):
            subprocess.run(command, env=os.environ | settings, check=True, stdout=subprocess.DEVNULL)
        return 1e6 * (time.perf_counter() - begun)

    return lambda order: statistics.median(cycle(order) for _ in range(COMMAND_CYCLES))


def measure_kinds(timer: Timer, kinds: dict[str, Order]) -> dict[str, float]:
    """Returns the time of a cycle for each kind, in microseconds."""
    turns = [{kind: timer(order) for kind, order in kinds.items()} for _ in range(TURNS)]
    return {kind: round(statistics.median(turn[kind] for turn in turns)) for kind in kinds}
