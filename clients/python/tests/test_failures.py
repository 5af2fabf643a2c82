"""Real gateways that die, freeze and return."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

import pytest
from conftest import RealGateway, environment, free_port

import redlockd
from redlockd import _renewal


@pytest.fixture
def pair(tmp_path: pathlib.Path) -> Iterator[list[RealGateway]]:
    """Two gateways that share a Redis server."""
    port = free_port()
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--dir", str(tmp_path), "--save", ""]
    try:
        redis = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    except FileNotFoundError:
        pytest.skip("there is no redis-server")
    node = f"redis://127.0.0.1:{port}"
    # On a busy machine, the only node can miss the default timeout.
    gateways = [RealGateway("--node", node, "--node-timeout", "1s") for _ in range(2)]
    try:
        subprocess.run([gateways[0].program, "init", "--node", node], check=True, capture_output=True)
        yield gateways
    finally:
        for process in [*(gateway.process for gateway in gateways), redis]:
            process.kill()
            process.wait()


def test_a_gateway_restarts_during_the_work(tmp_path: pathlib.Path) -> None:
    gateway = RealGateway("--data-dir", str(tmp_path))
    try:
        with redlockd.Client(gateway.url).lock("work", ttl=3) as lease:
            gateway.kill()
            lease.sleep(0.5)
            gateway.start()
            lease.sleep(3)
    finally:
        gateway.kill()


def test_work_stops_in_time_when_no_gateway_returns(tmp_path: pathlib.Path) -> None:
    gateway = RealGateway("--data-dir", str(tmp_path))
    start = time.monotonic()
    lock = redlockd.Client(gateway.url).lock("work", ttl=3)
    with pytest.raises(redlockd.Lost, match="does not answer"), lock as lease:
        gateway.kill()
        try:
            lease.sleep(10)
        finally:
            assert 2 < time.monotonic() - start < 3


@pytest.mark.parametrize("returns", [True, False])
def test_work_that_was_done_in_time_has_not_lost_its_lock(returns: bool, tmp_path: pathlib.Path) -> None:
    gateway = RealGateway("--data-dir", str(tmp_path))
    timer = threading.Timer(3, gateway.start)
    try:
        with redlockd.Client(gateway.url).lock("work", ttl=2):
            gateway.kill()
            if returns:  # after the lease has ended, and before the client gives up
                timer.start()
    finally:
        timer.cancel()
        gateway.kill()


@pytest.mark.parametrize("failure", ["killed", "frozen"])
def test_the_other_gateway_takes_over(failure: str, pair: list[RealGateway]) -> None:
    locks = redlockd.Client([gateway.url for gateway in pair])
    with locks.lock("work", ttl=3) as lease:
        lease.sleep(1.5)
        pair[0].kill() if failure == "killed" else pair[0].freeze()
        lease.sleep(4)
        assert redlockd.Client(pair[1].url).get("work").holders[0].fencing_token == lease.token
    assert redlockd.Client(pair[1].url).get("work").state == "free"
    with locks.lock("more work", wait=5):
        pass


FROZEN = """
import os, signal, sys, threading, time, redlockd
with redlockd.Client(sys.argv[1]).lock("frozen", ttl=2) as lease:
    print(lease.token, flush=True)
    sys.stdin.readline()
    lease.check()
    print("wrote without the lock", flush=True)
"""


def test_a_frozen_client_stops_when_it_wakes_up(shared_gateway: RealGateway) -> None:
    command = [sys.executable, "-c", FROZEN, shared_gateway.url]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True, env=environment()) as client:
        assert client.stdout
        token = int(client.stdout.readline())
        client.send_signal(signal.SIGSTOP)
        try:
            with redlockd.Client(shared_gateway.url).lock("frozen", wait=5) as lease:
                assert lease.token > token
                client.send_signal(signal.SIGCONT)
                output, errors = client.communicate("\n", timeout=10)
        finally:
            client.kill()
    assert output == ""
    assert "redlockd._errors.Lost" in errors or "redlockd.Lost" in errors


@pytest.mark.busy
def test_the_backlog_of_renewals_does_not_wait_for_the_timers(
    shared_gateway: RealGateway, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The rounds of the timers are as far apart as with 10,000 locks, and only one renewal starts in each.
    monkeypatch.setattr(_renewal, "SCANS_PER_SECOND", _renewal.SCANS_PER_SECOND / 100)
    monkeypatch.setattr(_renewal, "MAX_BUSY", 1)
    with contextlib.ExitStack() as held:
        locks = redlockd.Client(shared_gateway.url)
        leases = [held.enter_context(locks.lock(f"backlog/{number}", ttl=5)) for number in range(100)]
        time.sleep(6)
        assert all(lease.remaining() for lease in leases)


@pytest.mark.busy
def test_one_process_holds_a_thousand_locks(shared_gateway: RealGateway) -> None:
    locks = redlockd.Client(shared_gateway.url)

    async def hold(number: int, ready: asyncio.Semaphore, done: asyncio.Event) -> int:
        async with locks.lock(f"thousand/{number}", ttl=15) as lease:
            ready.release()
            await done.wait()
            return lease.check()

    async def main() -> None:
        ready, done = asyncio.Semaphore(0), asyncio.Event()
        tasks = [asyncio.ensure_future(hold(number, ready, done)) for number in range(1000)]
        for _ in tasks:
            await ready.acquire()
        await asyncio.sleep(6)
        done.set()
        await asyncio.gather(*tasks)
        assert [lock async for lock in locks.alist("thousand/")] == []

    asyncio.run(asyncio.wait_for(main(), 30))
