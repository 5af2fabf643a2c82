"""Many calls fail at once. tests/external/clients/outage.py has the tests that are shared with TypeScript."""

import asyncio
import threading

import pytest
from conftest import run_program

import redlockd
from redlockd import _renewal
from redlockd._http import Response


def fail_many(locks):
    """Lets enough calls fail to open a circuit breaker, and returns their errors."""

    async def main():
        calls = [locks.lock(f"job/{number}", wait=2).aacquire() for number in range(16)]
        return await asyncio.gather(*calls, return_exceptions=True)

    errors = asyncio.run(main())
    assert all(isinstance(error, redlockd.Unavailable) for error in errors)
    return errors


def test_each_call_gets_its_own_error_with_all_details(fake, monkeypatch):
    monkeypatch.setattr(fake, "request", lambda *_: Response(503, b'{"code": "no_quorum", "required": 2}', "1"))
    errors = fail_many(redlockd.Client())
    assert len({id(error) for error in errors}) == len({id(error.answer) for error in errors}) == 16
    assert {(error.code, error.answer["required"], error.retry_after) for error in errors} == {("no_quorum", 2, 1)}


def test_the_first_call_after_the_recovery_of_a_fake_is_granted(fake):
    locks = redlockd.Client()
    fake.fail()
    fail_many(locks)
    fake.recover()
    locks.lock("next", wait=0.01).acquire().release()


def test_a_late_renewal_pauses_no_long_polls_of_another_client(fake, monkeypatch):
    respond, is_hedged, is_polling = fake.request, threading.Event(), threading.Event()

    def request(server, request, headers, abort):
        if request.method == "PUT" and request.target.startswith("/locks/late/"):
            if not request.wait:
                is_hedged.set()
            abort.wait(60)
        elif request.method == "PUT" and request.wait:
            is_polling.set()
        return respond(server, request, headers, abort)

    monkeypatch.setattr(fake, "request", request)
    monkeypatch.setattr(_renewal, "POLL_PAUSE", 3600)
    late = redlockd.Client(ttl=30)
    with late.lock("late/1"), late.lock("late/2"):
        assert is_hedged.wait(60)
    with redlockd.Client().lock("healthy", ttl=300):
        assert is_polling.wait(60)


def test_a_missing_token_file_is_the_cause_of_each_error_until_it_is_restored(shared_gateway, tmp_path):
    file = tmp_path / "token"
    file.write_text("secret")
    locks = redlockd.Client(shared_gateway.url, token_file=str(file))
    file.unlink()
    assert all(isinstance(error.__cause__.__cause__, FileNotFoundError) for error in fail_many(locks))
    file.write_text("secret")
    locks.lock("restored", wait=0.01).acquire().release()


def test_an_error_names_a_token_file_that_is_not_text(shared_gateway, tmp_path):
    file = tmp_path / "token"
    file.write_bytes(b"secret\x8b")
    with pytest.raises(redlockd.Unavailable) as error:
        redlockd.Client(shared_gateway.url, token_file=file, wait=0).lock("binary").acquire()
    assert str(file) in str(error.value)
    assert "secret" not in str(error.value)


def test_an_error_names_a_ca_file_that_openssl_cannot_read(shared_gateway, tmp_path):
    file = tmp_path / "ca.crt"
    file.write_text("-----BEGIN CERTIFICATE-----", "utf-16")
    locks = redlockd.Client(shared_gateway.url.replace("http:", "https:"), ca_file=file, wait=0)
    with pytest.raises(redlockd.Unavailable, match="must be PEM in UTF-8") as error:
        locks.lock("saved").acquire()
    assert str(file) in str(error.value)


FORK = """
import asyncio, collections, logging, os, threading, warnings
import redlockd
from redlockd._http import Response
from redlockd.testing import FakeGateway

logging.disable()
warnings.simplefilter("ignore")
locks, seen, is_retrying = redlockd.Client(), collections.Counter(), threading.Event()

class Failing(FakeGateway):
    def request(self, server, request, headers, abort):
        if request.method == "POST":
            seen[request.lease_id] += 1
            if len(seen) >= 8 and seen[request.lease_id] > 1:
                is_retrying.set()
                abort.wait(2)
        return Response(503, b'{"code": "no_quorum"}', "1")

async def fail(count, wait):
    await asyncio.gather(*(locks.lock(f"job/{n}", wait=wait).aacquire() for n in range(count)), return_exceptions=True)

with Failing():
    threading.Thread(target=asyncio.run, args=[fail(12, None)], daemon=True).start()
    is_retrying.wait()
    if os.fork() == 0:
        seen.clear()
        asyncio.run(fail(6, 0.5))
        print(len(seen), flush=True)
    else:
        os.wait()
    os._exit(0)
"""


def test_a_child_that_is_forked_in_an_outage_sends_all_its_calls():
    assert run_program(FORK, "http://127.0.0.1:1") == "6"
