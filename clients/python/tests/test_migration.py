"""Moves callers of redis-py's `Lock` to redlockd, in both ways and with the code of docs/how-to/migrate.md."""

from __future__ import annotations

import pathlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from conftest import RealGateway, free_port

import redlockd

PAGE = pathlib.Path(__file__).parents[3] / "docs/how-to/migrate.md"
KEY = "orders/17"


@pytest.fixture
def old(tmp_path):
    """The library's Redis server, which also has other data."""
    port = free_port()
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--dir", str(tmp_path), "--save", ""]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Ready to accept" in line for line in server.stdout or [])
            with redis.Redis("127.0.0.1", port) as client:
                client.set("cart:7", "apples")
                yield client
        finally:
            server.kill()


@pytest.fixture
def sharing_gateway(old):
    port = old.connection_pool.connection_kwargs["port"]
    options = ["--node", f"redis://127.0.0.1:{port}", "--lock-prefix", "lock:", "--node-timeout", "5s"]
    gateway = RealGateway(*options)
    try:
        subprocess.run([str(gateway.program), "init", *options], check=True, capture_output=True)
        yield gateway
    finally:
        gateway.kill()


def recipe(old, gateway, work):
    names = {"old": old, "locks": redlockd.Client(gateway.url), "work": work}
    exec(PAGE.read_text(encoding="utf-8").split("```python")[1].split("```")[0], names)
    return names


def most_at_once(old, gateway, *stages):
    """Lets two callers at each stage work five times, and returns how many have worked at once."""
    working, counts = list[None](), []

    def work():
        working.append(None)
        time.sleep(0.02)
        counts.append(len(working))
        working.pop()

    functions = recipe(old, gateway, work)
    with ThreadPoolExecutor(4) as callers:
        list(callers.map(lambda stage: [functions[stage]() for _ in range(5)], stages * 2))
    assert len(counts) == 10 * len(stages)
    return max(counts)


@pytest.mark.parametrize("stages", [("before", "during"), ("during", "after")])
def test_callers_that_hold_both_locks_exclude_those_of_either_deployment(old, shared_gateway, stages):
    assert most_at_once(old, shared_gateway, *stages) == 1


def test_on_separate_servers_no_deployment_can_be_skipped(old, shared_gateway):
    held_by_old = []
    with old.lock(f"lock:{KEY}"):
        recipe(old, shared_gateway, lambda: held_by_old.append(old.exists(f"lock:{KEY}")))["after"]()
    assert held_by_old == [1]


def test_on_a_shared_server_old_and_new_callers_exclude_each_other(old, sharing_gateway):
    assert most_at_once(old, sharing_gateway, "before", "after") == 1
    locks = redlockd.Client(sharing_gateway.url)
    with old.lock(f"lock:{KEY}"), pytest.raises(redlockd.Locked):
        locks.lock(KEY, wait=0).acquire()
    with locks.lock(KEY):
        assert not old.lock(f"lock:{KEY}").acquire(blocking=False)
        assert sharing_gateway.held() == [KEY]
    assert old.get("cart:7") == b"apples"
