"""The application behind the recipe of docs/how-to/hand-over.md. Its database is the Redis server of the broker."""

from __future__ import annotations

import json
import os
from collections.abc import Callable

from celery import Task
from celery.signals import task_postrun
from redis import Redis

database = Redis.from_url(os.environ["CELERY_BROKER_URL"], decode_responses=True, socket_timeout=None)


def is_done(message_id: str) -> bool:
    return bool(database.sismember("done", message_id))


def mark_done(message_id: str) -> None:
    database.sadd("done", message_id)


def steps(key: str) -> list[Callable[[int], None]]:
    """Returns one step, which reports its start and then waits for the test to decide its outcome."""

    def step(fence: int) -> None:
        database.rpush(f"started:{key}", json.dumps({"fence": fence, "process": os.getpid()}))
        outcome = database.blpop([f"outcome:{key}"], timeout=120)
        if not outcome or outcome[1] == "fail":
            raise RuntimeError("the step has failed")

    return [step]


def report_attempt(task: Task, args: list[dict[str, str]], state: str, **_: object) -> None:
    if task.name == "exports.run_export":  # The tasks of other tests send this signal too.
        database.rpush(f"{state}:{args[0]['key']}", json.dumps(args[0]))


task_postrun.connect(report_attempt)
