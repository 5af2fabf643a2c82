"""Runs the Python examples of clients/README.md and clients/python/README.md."""

from __future__ import annotations

import pathlib
import re
import sqlite3
from typing import Any

import pytest

import redlockd
from redlockd.testing import FakeGateway

CLIENTS = pathlib.Path(__file__).parents[2]
README = "".join((CLIENTS / page).read_text(encoding="utf-8") for page in ("README.md", "python/README.md"))


def example(heading: str, **names: Any) -> dict[str, Any]:
    """Runs the first Python block below a heading, and returns what it defines."""
    match = re.search(rf"^##+ {heading}$.*?^```python\n(.*?)^```", README, re.MULTILINE | re.DOTALL)
    assert match, heading
    exec(match[1], names)
    return names


def test_the_first_lock(fake: FakeGateway) -> None:
    db = sqlite3.connect(":memory:")
    db.executescript("CREATE TABLE account (id, balance, fence); INSERT INTO account VALUES (7, 100, 0)")
    held_during: dict[str, object] = {}
    db.set_trace_callback(lambda statement: held_during.update({statement: fake.held()}))
    recipe = example("First lock")
    set_balance = recipe["set_balance"]
    for balance in (90, 80):
        set_balance(db, 7, balance)
        assert held_during.pop("COMMIT") == ["accounts/7"]
        assert db.execute("SELECT balance, fence > 0 FROM account").fetchone() == (balance, 1)
    db.execute("UPDATE account SET fence = ?", (2**52,))
    with pytest.raises(recipe["StaleWrite"], match="later holder"):
        set_balance(db, 7, 70)


def test_pytest(fake: FakeGateway) -> None:
    def close_account(number: int) -> str:
        try:
            with redlockd.Client().lock(f"accounts/{number}", wait=0):
                return "closed"
        except redlockd.Locked:
            return "busy"

    example("pytest", close_account=close_account)["test_a_busy_account_is_not_closed"](fake)


def test_fastapi(fake: FakeGateway) -> None:
    from fastapi.testclient import TestClient

    client = TestClient(example("FastAPI")["app"])
    assert client.post("/accounts/7/close").json()["closed"] == 7
    assert fake.held() == []


def test_django(fake: FakeGateway) -> None:
    import django
    from django.conf import settings
    from django.db import connection, models

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    django.setup()

    class Account(models.Model):
        balance = models.IntegerField()
        fence = models.BigIntegerField(default=0)

        class Meta:
            app_label = "bank"

    with connection.schema_editor() as editor:
        editor.create_model(Account)
    Account.objects.create(id=7, balance=100)
    recipe = example("Django", Account=Account)
    withdraw = recipe["withdraw"]
    withdraw(7, 10)
    assert Account.objects.get(id=7).balance == 90
    Account.objects.update(fence=2**52)
    with pytest.raises(recipe["StaleWrite"], match="later holder"):
        withdraw(7, 10)


def test_celery(fake: FakeGateway) -> None:
    task = example("Celery")["nightly_report"]
    assert task.apply().get() > 0
    fake.hold("nightly-report")
    assert isinstance(task.apply().result, redlockd.Locked)
