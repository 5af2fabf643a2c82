"""Many waiting callers do not use up the open files or the threads. Those that wait in the process miss nothing."""

from __future__ import annotations

import asyncio
import json
import math
import os
import signal
import sys
import threading
import time
import urllib.request
from contextlib import ExitStack, closing

import pytest
from conftest import run_program

import redlockd
from redlockd import _acquire, _local_queue, _retries, _thread_limit, _waiting

CROWD = """
import asyncio, os, resource, threading, time
import redlockd

resource.setrlimit(resource.RLIMIT_NOFILE, (512, 512))
locks, kind, done = redlockd.Client(), os.environ["KIND"], []
options = {"slots": {"limit": 5}, "shared": {"shared": True}}.get(kind, {})
keys = [f"{os.environ['KEY']}/{number}" for number in range(10 if kind == "ten" else 1)]

def lock(number, **options):
    key = keys[number % len(keys)]
    return locks.lock(key, *[key + "+"] * (kind == "set"), **options)

def work(number):
    with lock(number, **options), open(os.devnull):
        done.append(number)

async def task(number):
    async with lock(number, **options):
        with open(os.devnull):
            done.append(number)

async def tasks():
    await asyncio.gather(*map(task, range(600)))

limit = options.get("limit")
holders = [lock(number, limit=limit).acquire() for number in range(limit or len(keys))]
if os.environ["CALLERS"] == "threads":
    threads = [threading.Thread(target=work, args=[number]) for number in range(600)]
else:
    threads = [threading.Thread(target=asyncio.run, args=[tasks()])]
with locks.lock(keys[0] + "/other", ttl=9) as other:
    for thread in threads:
        thread.start()
    time.sleep(2)
    for holder in holders:
        holder.release()
    for thread in threads:
        thread.join()
print(len(done))
"""

# The limit on threads does not apply to root, so this program enforces it itself.
FEW_THREADS = """
import _thread, asyncio, logging, os
import redlockd
from redlockd import _system

logging.disable()
redlockd._local_queue.user_limit, original = lambda: 80, _system._original

def start(*arguments):
    if len(os.listdir("/proc/self/task")) >= 80:
        raise RuntimeError("can't start new thread")
    return _thread.start_new_thread(*arguments)

_system._original = lambda name: start if name == "start_new_thread" else original(name)
locks, keys = redlockd.Client(), int(os.environ["KEYS"])

async def work(number):
    async with locks.lock(f"threads/{keys}/{number % keys}", ttl=3) as lease:
        has_thread = len(os.listdir("/proc/self/task")) < 80
        await asyncio.sleep(5)
        lease.check()
        print("renewed" + ", with a thread to spare" * has_thread, flush=True)
        os._exit(0)

async def main():
    await asyncio.gather(*map(work, range(110)))

asyncio.run(main())
"""

EXHAUSTED = """
import logging, os, resource
import redlockd

logging.disable()
locks, files = redlockd.Client(), []
"name".encode("idna")
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
try:
    while True:
        files.append(open(os.devnull))
except OSError:
    pass
try:
    locks.lock("exhausted").acquire()
except redlockd.Unavailable as error:
    print(error)
files.clear()
"""


@pytest.mark.parametrize(
    ("kind", "callers"), [("lock", "threads"), ("slots", "tasks"), ("set", "tasks"), ("ten", "tasks")]
)
@pytest.mark.busy
def test_more_waiters_than_open_files_are_all_served(shared_gateway, kind, callers):
    assert run_program(CROWD, shared_gateway.url, KIND=kind, CALLERS=callers, KEY=f"crowd/{kind}") == "600"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_an_error_says_that_no_descriptor_is_left(shared_gateway, host):
    error = run_program(EXHAUSTED, f"http://{host}:{shared_gateway.port}")
    assert "Too many open files: this process may have 64" in error
    assert "gateway" not in error


def until(condition):
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


class Queues:
    """A client, and the callers of a lock that wait in its gateway and in this process."""

    def __init__(self, gateway):
        self.url, self.locks, self.joined = gateway.url, redlockd.Client(gateway.url), 0

    def in_gateway(self, key):
        with urllib.request.urlopen(f"{self.url}/locks/{key}") as response:
            return len(json.load(response).get("waiters", []))

    def start(self, work):
        """Runs `work` in a thread, and returns when it has been refused."""
        thread, before = threading.Thread(target=work, daemon=True), self.joined
        thread.start()
        until(lambda: self.joined > before)
        return thread

    def wait_for(self, key, **options):
        return self.start(lambda: self.locks.lock(key, **options).acquire().release())


@pytest.fixture
def queues(shared_gateway, monkeypatch):
    """One caller of each lock may wait in the gateway."""
    queues, join = Queues(shared_gateway), _local_queue.Position.join

    def count(position, name, is_shared):
        join(position, name, is_shared)
        queues.joined += 1

    monkeypatch.setattr(_local_queue.Position, "join", count)
    monkeypatch.setattr(_local_queue, "soft_limit", lambda: 1)
    return queues


@pytest.mark.parametrize("limit", ["soft_limit", "user_limit"])
def test_callers_wait_in_the_gateway_up_to_a_quarter_of_the_limit(queues, monkeypatch, limit):
    monkeypatch.setattr(_local_queue, "soft_limit", lambda: 1000)
    monkeypatch.setattr(_local_queue, limit, lambda: 32)
    keys = [f"local/{limit}/{name}" for name in "abc"]
    with ExitStack() as holders:
        for key in keys:
            holders.enter_context(queues.locks.lock(key))
        threads = [queues.wait_for(key) for key in keys for _ in range(9)]
        until(lambda: [queues.in_gateway(key) for key in keys] == [8, 2, 2])
    for thread in threads:
        thread.join()


@pytest.mark.parametrize(("shared", "expected"), [(False, ["queued", "later"]), (True, ["later", "queued"])])
def test_the_time_in_the_process_counts_for_the_position_except_for_a_reader(queues, shared, expected):
    key, order = f"local/position/{shared}", []

    def work(locks, name, **options):
        with locks.lock(key, **options):
            order.append(name)

    def first():
        with queues.locks.lock(key, shared=shared):
            until(lambda: queues.in_gateway(key) == 2)  # The queued caller has joined the later one.

    with queues.locks.lock(key):
        threads = [queues.start(first)]
        until(lambda: queues.in_gateway(key) == 1)
        threads.append(queues.start(lambda: work(queues.locks, "queued", shared=shared)))
        time.sleep(2.2)  # A gateway of 0.12.0 remembers the refused try for 2 s.
        threads.append(queues.start(lambda: work(redlockd.Client(queues.url), "later")))
        until(lambda: queues.in_gateway(key) == 2)
    for thread in threads:
        thread.join()
    assert order == expected


@pytest.mark.parametrize(
    ("crowds", "admitted"),
    [
        ([(300, False), (200, False), (200, True)], [256, 8, 128]),
        ([(1, False)] * 512 + [(200, True)], [1] * 512 + [128]),
        ([(300, True)] * 7, [256, 128, 128, 128, 128, 8, 8]),
    ],
)
def test_the_readers_of_a_lock_have_an_eighth_of_the_limit_while_it_lasts(monkeypatch, crowds, admitted):
    monkeypatch.setattr(_local_queue, "soft_limit", lambda: 1024)
    with ExitStack() as positions:

        def is_admitted(name, is_shared):
            position = positions.enter_context(closing(_local_queue.Position()))
            position.join(name, is_shared)
            return _waiting.run(position.wait_for_admission(_waiting.blocking, 0))

        counts = [sum(is_admitted(name, crowd[1]) for _ in range(crowd[0])) for name, crowd in enumerate(crowds)]
        assert counts == admitted


@pytest.mark.parametrize(
    ("memberships", "files", "limit"),
    [
        ("0::/\n", {"pids.max": "2048"}, 2048),
        ("0::/a/b\n", {"a/pids.max": "80", "a/b/pids.max": "max"}, 80),
        ("5:cpu,cpuacct:/docker/1\n4:pids:/docker/1\n0::/\n", {"pids/pids.max": "512"}, 512),
        ("0::/a\n", {"b/pids.max": "80"}, math.inf),
    ],
)
def test_the_limit_of_a_container_counts(tmp_path, monkeypatch, memberships, files, limit):
    for name, text in {"cgroup": memberships, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(_thread_limit, "MEMBERSHIPS", tmp_path / "cgroup")
    monkeypatch.setattr(_thread_limit, "CGROUPS", tmp_path)
    assert _local_queue._Queues().container_limit == limit


@pytest.mark.skipif(sys.platform != "linux", reason="counts threads in /proc")
@pytest.mark.parametrize("keys", [1, 10, 110])
@pytest.mark.busy
def test_a_lease_is_renewed_although_more_tasks_wait_than_there_are_threads(shared_gateway, keys):
    locks = redlockd.Client(shared_gateway.url)
    holders = [locks.lock(f"threads/{keys}/{number}").acquire() for number in range(keys)]
    releasing = threading.Timer(3, holders[0].release)
    releasing.start()
    try:
        # Each key keeps one waiter in the gateway, so 110 keys leave the program no thread.
        expected = "renewed" if keys == 110 else "renewed, with a thread to spare"
        assert run_program(FEW_THREADS, shared_gateway.url, KEYS=str(keys)).startswith(expected)
    finally:
        releasing.join()
        for holder in holders[1:]:
            holder.release()


def test_waits_are_short_only_while_few_callers_of_the_process_wait(monkeypatch):
    monkeypatch.setattr(_local_queue, "soft_limit", lambda: 1024)
    retries = _retries.Retries(None, 30, redlockd.Client("http://127.0.0.1:8080")._gateways)
    retries.after_busy(redlockd.Locked("held", "locked", {"allows_short_waits": True}), 0)
    with ExitStack() as positions:
        for number in range(257):
            assert retries.next_wait() == 15
            position = positions.enter_context(closing(_local_queue.Position()))
            position.join(number, False)
            assert _waiting.run(position.wait_for_admission(_waiting.blocking, 0))
        assert retries.next_wait() == 50
    assert retries.next_wait() == 15


def test_tasks_are_served_in_order_and_cancelled_ones_make_room(queues):
    async def work(number):
        async with queues.locks.lock("local/order"):
            served.append(number)

    async def main():
        holder, tasks = await queues.locks.lock("local/order").aacquire(), []
        for number in range(10):
            tasks.append(asyncio.ensure_future(work(number)))
            await asyncio.to_thread(until, lambda: queues.joined == len(tasks))
        for number in (0, 1, 5):
            tasks[number].cancel()
        await asyncio.wait([tasks[number] for number in (0, 1, 5)])
        await holder.arelease()
        await asyncio.wait(tasks, timeout=20)

    served: list[int] = []
    asyncio.run(main())
    assert served == [2, 3, 4, 6, 7, 8, 9]


def test_a_wait_that_ends_in_the_process_names_the_holder(queues):
    with queues.locks.lock("local/late", owner="ada"):
        first, began = queues.wait_for("local/late"), time.monotonic()
        with pytest.raises(redlockd.Locked, match="ada holds"):
            queues.locks.lock("local/late", wait=0.5).acquire()
        assert 0.5 <= time.monotonic() - began < _retries.LONGEST_WAIT
    first.join()


def test_ctrl_c_ends_a_wait_in_the_process(queues):
    def interrupt():
        until(lambda: queues.joined == 2)
        os.kill(os.getpid(), signal.SIGINT)

    with queues.locks.lock("local/interrupt"):
        first = queues.wait_for("local/interrupt")
        threading.Thread(target=interrupt).start()
        with pytest.raises(KeyboardInterrupt):
            queues.locks.lock("local/interrupt", wait=20).acquire()
        last = queues.wait_for("local/interrupt")
    for thread in (first, last):
        thread.join(20)
        assert not thread.is_alive()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_child_does_not_wait_behind_the_callers_of_its_parent(queues):
    holder = queues.locks.lock("local/fork").acquire()
    first = queues.wait_for("local/fork")
    until(lambda: queues.in_gateway("local/fork") == 1)
    if (child := os.fork()) == 0:
        try:
            queues.locks.lock("local/fork", wait=30).acquire().release()
            os._exit(0)
        finally:
            os._exit(1)
    until(lambda: queues.in_gateway("local/fork") == 2)
    holder.release()
    first.join()
    assert os.waitpid(child, 0)[1] == 0


def test_a_nested_reader_does_not_wait_behind_the_readers_that_wait_for_it(queues):
    def read_twice():
        with queues.locks.lock("local/nested", shared=True):
            is_reading.set()
            may_go_on.wait()
            with pytest.raises(redlockd.Locked):
                queues.locks.lock("local/nested", shared=True, wait=3).acquire()

    is_reading, may_go_on = threading.Event(), threading.Event()
    nested = threading.Thread(target=read_twice, daemon=True)
    nested.start()
    is_reading.wait()
    threads = [nested, queues.wait_for("local/nested")]
    until(lambda: queues.in_gateway("local/nested") == 1)
    time.sleep(0.3)  # The writer's hold-back has to reach the node.
    threads += [queues.wait_for("local/nested", shared=True) for _ in range(3)]
    may_go_on.set()
    until(lambda: queues.in_gateway("local/nested") == 3)
    for thread in threads:
        thread.join()


def test_tasks_of_a_stopped_loop_do_not_block_the_others_for_ever(queues, monkeypatch):
    monkeypatch.setattr(_acquire, "LONGEST_WAIT", 0.5)
    with ExitStack() as cleanup:
        holder, loop = queues.locks.lock("local/stopped").acquire(), asyncio.new_event_loop()
        cleanup.callback(loop.close)
        task = loop.create_task(queues.locks.lock("local/stopped", ttl=1).aacquire())
        loop.run_until_complete(asyncio.to_thread(until, lambda: queues.in_gateway("local/stopped") == 1))
        holder.release()
        queues.locks.lock("local/stopped").acquire().release()
        task.cancel()
        loop.run_until_complete(asyncio.wait([task]))
