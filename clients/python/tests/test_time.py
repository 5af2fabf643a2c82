"""Clocks that jump, processes that pause, and children that are forked."""

from __future__ import annotations

import gc
import os
import signal
import sys
import time

import pytest
from conftest import RealGateway

import redlockd
from redlockd import _clock, _renewal
from redlockd.testing import FakeGateway


@pytest.mark.parametrize("clock", [0, 1])
def test_a_machine_that_slept_has_lost_its_lock(clock: int, fake: FakeGateway, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(redlockd.Lost, match="paused"), redlockd.Client().lock("laptop") as lease:
        lease.check()
        clocks = list(_clock.CLOCKS)
        before = clocks[clock]
        clocks[clock] = lambda: before() + 3600
        monkeypatch.setattr(_clock, "CLOCKS", clocks)
        lease.check()


def test_work_that_only_waits_learns_that_the_machine_was_paused(
    fake: FakeGateway, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_renewal, "MAX_POLLS", 0)
    with pytest.raises(redlockd.Lost, match="paused"), redlockd.Client().lock("machine", ttl=300) as lease:
        time.sleep(1.5)  # Now its next request is more than a minute away.
        steady, wall = _clock.CLOCKS
        monkeypatch.setattr(_clock, "CLOCKS", (steady, lambda: wall() + 3600))
        lease._tenure.ended.wait(20)
        assert lease._tenure.ended.is_set
        lease.check()


def test_a_clock_that_is_set_back_changes_nothing(fake: FakeGateway, monkeypatch: pytest.MonkeyPatch) -> None:
    with redlockd.Client().lock("server", ttl=1) as lease:
        steady, wall = _clock.CLOCKS
        monkeypatch.setattr(_clock, "CLOCKS", (steady, lambda: wall() - 3600))
        lease.sleep(1.5)


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_leaves_the_lock_of_its_parent_alone(shared_gateway: RealGateway) -> None:
    locks = redlockd.Client(shared_gateway.url)
    with locks.lock("parent", ttl=1.5) as lease:
        child = os.fork()
        if child == 0:
            signal.alarm(60)  # Ends a child that deadlocks.
            try:
                with pytest.raises(redlockd.Lost, match="parent process"):
                    lease.check()
                own = redlockd.Client(shared_gateway.url)
                with own.lock("child", wait=0):
                    pass
                with pytest.raises(redlockd.Locked), own.lock("parent", wait=0):
                    pass
                # The end of an interpreter does the same. It must not disturb the connections of the parent.
                locks._gateways._connections._idle.clear()
                gc.collect()
                os._exit(0)
            except BaseException as error:
                print(repr(error), file=sys.stderr)
                os._exit(1)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert locks.get("parent").holders[0].fencing_token == lease.token
        time.sleep(2)
        lease.check()
