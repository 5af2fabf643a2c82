"""What a program does with locks, with the gateway in memory and with the real one."""

from __future__ import annotations

import asyncio
import threading
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import freezegun
import pytest
from conftest import RealGateway

import redlockd
from redlockd.testing import FakeGateway


def test_a_lock_excludes_others_until_it_is_released(locks: redlockd.Client) -> None:
    with locks.lock("deploy", owner="ada", metadata={"build": "42"}) as lease:
        assert lease.check() == lease.token
        assert 24 < lease.remaining() < 25
        with pytest.raises(redlockd.Locked, match="ada holds the lock deploy") as caught, locks.lock("deploy", wait=0):
            pass
        holder = caught.value.holder
        assert holder
        assert (holder.owner, holder.fencing_token, holder.metadata) == ("ada", lease.token, {"build": "42"})
    with locks.lock("deploy", wait=0) as next_lease:
        assert next_lease.token > lease.token


def test_a_wait_ends_when_the_lock_is_free(locks: redlockd.Client) -> None:
    order = []

    def wait() -> None:
        with locks.lock("queue", wait=5):
            order.append("second")

    with ThreadPoolExecutor() as threads:
        with locks.lock("queue"):
            waiting = threads.submit(wait)
            time.sleep(0.2)
            order.append("first")
        waiting.result(timeout=2)
    assert order == ["first", "second"]


def test_a_wait_is_limited(locks: redlockd.Client) -> None:
    with locks.lock("busy"):
        start = time.monotonic()
        with pytest.raises(redlockd.Locked), locks.lock("busy", wait=0.5):
            pass
        assert 0.45 < time.monotonic() - start < 1.5


def test_readers_share_a_lock(locks: redlockd.Client) -> None:
    with locks.lock("config", shared=True), locks.lock("config", shared=True):
        assert len(locks.get("config").holders) == 2
        with pytest.raises(redlockd.Locked), locks.lock("config", wait=0):
            pass


def test_slots_have_numbers(locks: redlockd.Client) -> None:
    with locks.lock("imports", limit=2) as first, locks.lock("imports", limit=2) as second:
        assert {first.slot, second.slot} == {1, 2}
        assert locks.get("imports", semaphore=True).limit == 2
        with pytest.raises(redlockd.Locked), locks.lock("imports", limit=2, wait=0):
            pass
        with pytest.raises(redlockd.Refused, match="limit"), locks.lock("imports", limit=3, wait=0):
            pass


def test_several_locks_are_taken_together(locks: redlockd.Client) -> None:
    with locks.lock("accounts/9", "accounts/7") as lease:
        assert lease.keys == ("accounts/7", "accounts/9")
        assert [lock.key for lock in locks.list("accounts/")] == ["accounts/7", "accounts/9"]
        with pytest.raises(redlockd.Locked), locks.lock("accounts/7", "accounts/8", wait=0):
            pass
        assert locks.get("accounts/8").state == "free"


@pytest.mark.parametrize("busy", ["set/b", 'set/"b". ü', "set/हिंदी"])
def test_the_busy_lock_of_a_set_is_named(locks: redlockd.Client, busy: str) -> None:
    with locks.lock(busy, owner="ada"), pytest.raises(redlockd.Locked) as caught:
        locks.lock("set/a", busy, "set/c", wait=0).acquire()
    assert str(caught.value) == f"ada holds {busy}, one of the locks set/a, {busy}, set/c"


def test_a_lock_that_was_taken_is_lost(gateway: FakeGateway | RealGateway, locks: redlockd.Client) -> None:
    steps = 0
    with pytest.raises(redlockd.Lost, match="it hangs"), locks.lock("service", ttl=6) as lease:
        start = time.monotonic()
        while steps < 1000:
            steps += 1
            if steps == 120:
                gateway.take("service", reason="it hangs")
            lease.sleep(0.01)
    assert time.monotonic() - start < 3


def test_a_loss_is_noticed_at_the_release(gateway: FakeGateway | RealGateway, locks: redlockd.Client) -> None:
    with pytest.raises(redlockd.Lost, match="an operator has taken it"), locks.lock("short"):
        gateway.take("short")


def test_the_error_of_the_work_says_more_than_the_loss(
    gateway: FakeGateway | RealGateway, locks: redlockd.Client
) -> None:
    with pytest.raises(ZeroDivisionError), locks.lock("short"):
        gateway.take("short")
        _ = 1 / 0


def test_names_that_look_the_same_are_one_lock(shared_gateway: RealGateway) -> None:
    with redlockd.Client(shared_gateway.url).lock("caf\u0065\u0301") as lease:
        assert lease.key == "caf\u00e9"


def test_a_function_runs_under_a_lock(locks: redlockd.Client) -> None:
    @locks.lock("nightly", wait=0)
    def report(name: str) -> str:
        return f"{name} {redlockd.current_lease().check()} {locks.get('nightly').holders[0].fencing_token}"

    name, own, seen = report("sales").split()
    assert (name, own) == ("sales", seen)
    assert report("sales") > f"sales {own}"
    with pytest.raises(LookupError):
        redlockd.current_lease()


def test_a_generator_cannot_run_under_a_decorator() -> None:
    with pytest.raises(TypeError, match="inside"):

        @redlockd.Client().lock("fixture")
        def fixture() -> Iterator[int]:
            yield 1


def test_threads_share_a_lock_object(locks: redlockd.Client) -> None:
    lock, inside, most = locks.lock("shared object"), 0, 0
    guard = threading.Lock()

    def work(_: int) -> None:
        nonlocal inside, most
        with lock:
            with guard:
                inside += 1
                most = max(most, inside)
            time.sleep(0.01)
            with guard:
                inside -= 1

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(work, range(8)))
    assert most == 1


def test_code_that_would_wait_for_itself_is_refused(locks: redlockd.Client) -> None:
    lock = locks.lock("recursive")
    with pytest.raises(redlockd.Refused, match="wait for itself"), lock, lock:
        pass
    assert locks.get("recursive").state == "free"


def test_a_wrong_option_is_refused(shared_gateway: RealGateway) -> None:
    with pytest.raises(redlockd.Refused, match="ttl"), redlockd.Client(shared_gateway.url).lock("a", ttl=100_000):
        pass


def test_a_released_lease_fails_its_check(locks: redlockd.Client) -> None:
    with locks.lock("released") as lease:
        pass
    assert lease.remaining() == 0
    with pytest.raises(redlockd.Lost, match="was released"):
        lease.check()


def test_an_acquired_lease_is_released_from_any_thread(locks: redlockd.Client) -> None:
    lease = locks.lock("manual").acquire()
    assert locks.get("manual").holders[0].fencing_token == lease.check()
    with ThreadPoolExecutor() as threads:
        threads.submit(lease.release).result()
    with locks.lock("manual", wait=0):
        lease.release()
        assert locks.get("manual").state == "held"


def test_the_release_of_a_lost_lease_says_so(gateway: FakeGateway | RealGateway, locks: redlockd.Client) -> None:
    async def main() -> None:
        lease = await locks.lock("manual").aacquire()
        gateway.take("manual")
        await lease.arelease()

    with pytest.raises(redlockd.Lost, match="an operator has taken it"):
        asyncio.run(main())


def test_the_client_has_defaults_that_each_lock_can_override(fake: FakeGateway) -> None:
    locks = redlockd.Client(ttl=timedelta(minutes=1), wait=timedelta(0))
    fake.hold("busy", ttl=0.5)
    with pytest.raises(redlockd.Locked):
        locks.lock("busy").acquire()
    with locks.lock("busy", wait=None) as lease, locks.lock("other", ttl=timedelta(seconds=6)) as other:
        assert other.remaining() < 6 < 30 < lease.remaining()


def test_a_wait_ends_while_freezegun_stops_the_time(fake: FakeGateway) -> None:
    fake.hold("busy")
    with freezegun.freeze_time("2020-01-01"), pytest.raises(redlockd.Locked), redlockd.Client().lock("busy", wait=0.2):
        pass


def test_a_set_that_has_lost_a_lock_by_force_ends_with_the_loss(shared_gateway: RealGateway) -> None:
    url = f"{shared_gateway.url}/locks/lost/b?force=true&fencing_token=9007199254740991&exact=false&reason=test"
    force = urllib.request.Request(url, method="DELETE")
    with pytest.raises(redlockd.Lost), redlockd.Client(shared_gateway.url).lock("lost/a", "lost/b"):
        urllib.request.urlopen(force).close()


@pytest.mark.parametrize("options", [{}, {"limit": 2}])
def test_the_fake_tells_a_lease_at_once(fake, options) -> None:
    locks = redlockd.Client()
    with locks.lock("other") as other, pytest.raises(redlockd.Lost), locks.lock("a", **options) as lease:
        fake.request_release("a", by="ada", reason="upgrade")
        assert (lease.release_requested, lease.check()) == (("ada", "upgrade"), lease.token)
        fake.take("a", reason="it hangs")
        with pytest.raises(redlockd.Lost, match="it hangs"):
            lease.check()
        assert (other.release_requested, other.check()) == (None, other.token)
