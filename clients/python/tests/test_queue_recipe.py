"""Runs the recipe of docs/how-to/hand-over.md on a Celery worker with two processes, a Redis broker and a gateway."""

from __future__ import annotations

import importlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import time
import uuid
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

import pytest
from conftest import environment, free_port

import redlockd

TESTS = pathlib.Path(__file__).parent
PAGE = TESTS.parents[2] / "docs/how-to/hand-over.md"
# The locks of a killed process then expire after 10 s instead of 30 s.
SHORTER_TTL = "locks = redlockd.Client(ttl=10)\n"


def wait_until(condition):
    deadline = time.monotonic() + 90
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition is not met within 90 s"
        time.sleep(0.05)
    return result


def is_open(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def running(folder, *command):
    with subprocess.Popen(command, cwd=folder, env=environment(), start_new_session=True) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture(scope="session")
def recipe(shared_gateway, tmp_path_factory):
    """The printed module, as the web application imports it, while a worker runs it too."""
    if not shutil.which("redis-server"):
        pytest.skip("the broker needs redis-server")
    folder, port = tmp_path_factory.mktemp("recipe"), free_port()
    printed = PAGE.read_text(encoding="utf-8").split("```python")[1].split("```")[0]
    (folder / "exports.py").write_text(printed + SHORTER_TTL)
    shutil.copy(TESTS / "apps/myapp.py", folder)
    with ExitStack() as processes:
        with pytest.MonkeyPatch.context() as changes:
            broker = f"redis://127.0.0.1:{port}"
            changes.setenv("CELERY_BROKER_URL", broker)
            changes.setenv("REDLOCKD_SERVER", shared_gateway.url)
            changes.syspath_prepend(folder)
            processes.enter_context(running(folder, "redis-server", "--bind", "127.0.0.1", "--port", str(port)))
            wait_until(lambda: is_open(port))
            processes.enter_context(running(folder, sys.executable, "-m", "celery", "-A", "exports", "worker", "-c2"))
            module = importlib.import_module("exports")
            module.app.conf.broker_url = broker
        yield module


class Job:
    """An export that was started. apps/myapp.py reports its events."""

    def __init__(self, recipe):
        self.account = uuid.uuid4().hex
        self.key = f"exports/{self.account}"
        self._locks, self._database = recipe.locks, sys.modules["myapp"].database
        with patch.object(recipe.run_export, "delay", wraps=recipe.run_export.delay) as delay:
            recipe.start_export(self.account)
        [self.message] = delay.call_args.args

    def wait_for(self, event):
        return json.loads(wait_until(lambda: self._database.lpop(f"{event}:{self.key}")))

    def end_step(self, outcome):
        self._database.rpush(f"outcome:{self.key}", outcome)

    def tokens(self):
        return [holder.fencing_token for holder in self._locks.get(self.key).holders]

    def finish(self, deliveries=1):
        """Lets the running step succeed. No other may start, and the lock must become free."""
        self.end_step("succeed")
        for _ in range(deliveries):
            self.wait_for("SUCCESS")
        assert self._database.sismember("done", self.message["id"])
        assert not self._database.exists(f"started:{self.key}")
        assert not self.tokens()


def test_a_second_delivery_repeats_nothing(recipe):
    job = Job(recipe)
    assert job.tokens() == [job.wait_for("started")["fence"]]
    with pytest.raises(redlockd.Locked):
        recipe.start_export(job.account)
    recipe.run_export.delay(job.message)
    wait_until(lambda: recipe.locks.get(f"messages/{job.message['id']}").answer.get("waiters"))
    job.finish(deliveries=2)
    with recipe.locks.lock(job.key):  # A finished job does not wait for a later holder.
        recipe.run_export.delay(job.message)
        job.wait_for("SUCCESS")
    job.finish(deliveries=0)


def test_a_failed_step_is_retried_with_a_new_lease(recipe):
    job = Job(recipe)
    first = job.wait_for("started")
    job.end_step("fail")
    assert job.wait_for("started")["fence"] > first["fence"]
    job.finish()


def test_a_job_outlasts_a_backlog_beyond_the_ttl_and_another_holder(recipe):
    backlog = [Job(recipe), Job(recipe)]
    for earlier in backlog:
        earlier.wait_for("started")
    with patch.object(recipe, "QUEUE_TTL", 3):
        job = Job(recipe)
    with recipe.locks.lock(job.key) as other:
        for earlier in backlog:
            earlier.finish()
        job.wait_for("RETRY")
    assert job.wait_for("started")["fence"] > other.token
    job.finish()


def test_the_lease_of_a_killed_process_is_continued(recipe):
    job = Job(recipe)
    first = job.wait_for("started")
    os.kill(first["process"], signal.SIGKILL)
    assert job.wait_for("started")["fence"] == first["fence"]
    job.finish()


def test_a_worker_that_has_lost_its_message_leaves_only_the_shared_lease_to_the_next(recipe, shared_gateway):
    with patch.object(recipe.run_export, "delay"):
        job = Job(recipe)
    with recipe.claim(job.message, wait=0) as (delivery, lease):
        delivery.release()
    assert job.tokens() == [lease.token]
    shared_gateway.take(job.key)
    with recipe.claim(job.message, wait=0) as (delivery, _):
        delivery.release()
    assert not job.tokens()


@pytest.mark.parametrize("is_delivered", [False, True])
def test_a_failed_enqueue_releases_the_lock_unless_a_worker_runs(recipe, shared_gateway, is_delivered):
    def delay(message):
        if is_delivered:
            worker.enter_context(recipe.claim(message, wait=0))
        raise TimeoutError

    account = uuid.uuid4().hex
    with ExitStack() as worker, patch.object(recipe.run_export, "delay", delay):
        with pytest.raises(TimeoutError):
            recipe.start_export(account)
        assert (f"exports/{account}" in shared_gateway.held()) == is_delivered
