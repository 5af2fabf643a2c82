#!/usr/bin/env python3
"""Tests examples/holder.sh and examples/Holder.java with gateways that restart, die, hang or lose responses.

    holder_faults.py REDLOCKD [WORD [EXAMPLES]]

WORD selects the cases that have it in their names. EXAMPLES is another folder with the two holders.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
import signal
import sys
import tempfile
import time
import traceback
from asyncio.subprocess import DEVNULL, Process
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "clients"), str(HERE.parent / "support")]
from failover import Processes, call, node_options
from outage_harness import (
    Handler,
    Request,
    cut,
    forward,
    hang,
    lose_response,
    no_quorum,
    until,
)
from ports import free_port

# A step takes a second, so only a signal or a loss ends this work.
ENDLESS = 600
CASE_SECONDS = 80
CASES_AT_ONCE = 8
RIVAL = "lease_id=the-lease-of-a-rival"
API_TOKEN = "a-secret-api-token"
ENVIRONMENT = {
    name: value for name, value in os.environ.items() if not re.fullmatch(r"(?i)REDLOCKD_.*|.*_proxy", name)
} | {"XDG_STATE_HOME": "/dev/null", "LC_ALL": "C.UTF-8"}
# These options make the JVM start faster.
JAVA = ["java", "-ea", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
# Keeps requests that hang from being collected as garbage, which asyncio would report.
PROXY_TASKS: list[object] = []


class Gateway:
    """A gateway that keeps its port when it restarts."""

    process: Process

    def __init__(self, processes: Processes, command: list[str]) -> None:
        self.port: int = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self._processes = processes
        self._command = [*command, f"--listen=127.0.0.1:{self.port}", "--drain-delay=0s"]

    async def start(self) -> Gateway:
        self.process = await asyncio.create_subprocess_exec(*self._command, env=ENVIRONMENT, stderr=DEVNULL)
        self._processes.push_async_callback(self._processes.kill, self.process)
        await call("GET", f"{self.url}/readyz")
        return self

    async def stop(self) -> None:
        self.process.terminate()
        await self.process.wait()


class Proxy:
    """Forwards requests to a gateway. Each fault applies to one request of its method, in order."""

    url: str

    def __init__(self, gateway: Gateway, faults: dict[str, list[Handler]]) -> None:
        self.requests: dict[str, list[str]] = defaultdict(list)
        """The heads of the requests, by method."""
        self._gateway, self._faults = gateway, faults

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        PROXY_TASKS.append(asyncio.current_task())
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            head = await reader.readuntil(b"\r\n\r\n")
            method = head.split()[0].decode()
            self.requests[method].append(head.decode())
            handler = self._faults[method].pop(0) if self._faults.get(method) else forward
            writer.write(await handler(Request(method, "", False, head, self._gateway.port, writer)))


@dataclass
class Run:
    """A holder's process."""

    process: Process
    output: Path
    errors: Path

    def steps(self) -> list[str]:
        return self.output.read_text().splitlines()

    async def works(self) -> None:
        """Waits for another step."""
        before = len(self.steps())
        await until(lambda: len(self.steps()) > before or self.process.returncode is not None)
        assert self.process.returncode is None, "the holder has exited"

    async def exits(self, code: int, message: str = "") -> None:
        assert await self.process.wait() == code, f"exit code {self.process.returncode}"
        assert message in self.errors.read_text()

    async def terminate(self) -> None:
        self.process.terminate()
        assert await self.process.wait() in (-signal.SIGTERM, 128 + signal.SIGTERM)


@dataclass
class Test:
    """One case for one holder, with a lock of its own. `gateway` and `other` are shared, and stay healthy."""

    redlockd: str
    nodes: list[int]
    gateway: Gateway
    other: Gateway
    holder: list[str]
    key: str
    folder: Path
    processes: Processes = field(default_factory=Processes)
    runs: list[Run] = field(default_factory=list)

    async def start(self, *urls: str, steps: int = ENDLESS, **variables: str) -> Run:
        return await self.spawn(*self.holder, ",".join(urls), str(steps), self.key, **variables)

    async def spawn(self, *command: str, **variables: str) -> Run:
        output, errors = (self.folder / f"{name}-{len(self.runs)}" for name in ("output", "errors"))
        with output.open("w") as stdout, errors.open("w") as stderr:
            process = await asyncio.create_subprocess_exec(
                *command, env=ENVIRONMENT | variables, stdin=DEVNULL, stdout=stdout, stderr=stderr
            )
        self.processes.push_async_callback(self._stop, process)
        self.runs.append(Run(process, output, errors))
        return self.runs[-1]

    async def _stop(self, process: Process) -> None:
        # The work of holder.sh would survive SIGKILL.
        with suppress(ProcessLookupError, TimeoutError):
            process.terminate()
            await asyncio.wait_for(process.wait(), 10)
        await self.processes.kill(process)

    async def new_gateway(self, *options: str) -> Gateway:
        return await Gateway(self.processes, [self.redlockd, *node_options(self.nodes), *options]).start()

    async def proxy(self, gateway: Gateway | None = None, **faults: list[Handler]) -> Proxy:
        proxy = Proxy(gateway or self.gateway, faults)
        server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
        self.processes.callback(server.close)
        proxy.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        return proxy

    async def lock(self, method: str = "GET", query: str = "") -> Any:
        return await call(method, f"{self.gateway.url}/locks/{quote(self.key)}?{query}")

    async def expect(self, condition: Callable[[Any], object], gateway: Gateway | None = None) -> None:
        """Waits until the lock satisfies a condition. The newest holder must keep running."""
        url, process = f"{(gateway or self.gateway).url}/locks/{quote(self.key)}", self.runs[-1].process
        await call("GET", url, until=lambda lock: process.returncode is not None or condition(lock))
        assert process.returncode is None, "the holder has exited"

    async def is_waiting_in(self, *gateways: Gateway) -> Gateway:
        """Returns the gateway in which the holder waits. On a busy machine, it may have skipped one."""
        while True:
            for gateway in gateways:
                if (await call("GET", f"{gateway.url}/locks/{self.key}")).get("waiters"):
                    return gateway
            assert self.runs[-1].process.returncode is None, "the holder has exited"
            await asyncio.sleep(0.1)

    async def is_renewed(self) -> None:
        def lifetime(lock: Any) -> int:
            return int(lock["holder"]["held_for_ms"] + lock["holder"]["expires_in_ms"])

        before = lifetime(await self.lock())
        await self.expect(lambda lock: lock["state"] == "held" and lifetime(lock) > before + 1000)

    async def is_free(self) -> None:
        """Reads the lock only once, because waiting would also let the lease expire."""
        assert (await self.lock())["state"] != "held", "the lock is still held"

    async def block(self) -> None:
        await self.lock("POST", f"ttl=5m&wait=3s&{RIVAL}")

    async def unblock(self) -> None:
        await self.lock("DELETE", RIVAL)

    async def force(self) -> None:
        fencing_token = (await self.lock())["holder"]["fencing_token"]
        await self.lock("DELETE", f"force=true&reason=test&fencing_token={fencing_token}")


Case = Callable[[Test], Awaitable[None]]
CASES: list[Case] = []


def case(function: Case) -> Case:
    CASES.append(function)
    return function


def lease_ids(proxy: Proxy) -> set[str]:
    return set(re.findall(r"(?i)lease-id: (\S+)", "".join(map("".join, proxy.requests.values()))))


async def outlive_two_gateways(test: Test, fault: signal.Signals) -> None:
    """Sends a signal to the gateway in which the holder waits, and then to the one that grants its lock."""
    gateways = [await test.new_gateway() for _ in range(3)]
    await test.block()
    run = await test.start(REDLOCKD_SERVER=", ".join(f"{gateway.url}/" for gateway in gateways))
    first = await test.is_waiting_in(*gateways)
    first.process.send_signal(fault)
    gateways.remove(first)
    second = await test.is_waiting_in(*gateways)
    await test.unblock()
    await run.works()
    second.process.send_signal(fault)
    await test.is_renewed()
    await run.terminate()
    await test.is_free()


# The longest cases come first.


@case
async def a_wait_ends_after_30_seconds_without_a_flood_of_requests(test: Test) -> None:
    await test.block()
    proxy, started = await test.proxy(await test.new_gateway("--max-wait=100ms")), time.monotonic()
    await (await test.start(proxy.url)).exits(1, "not acquired: status 423")
    took = time.monotonic() - started
    assert took >= 30 and len(proxy.requests["POST"]) < 2 * took + 5


@case
async def a_holder_survives_a_rolling_restart(test: Test) -> None:
    gateways = [await test.new_gateway() for _ in range(3)]
    run = await test.start(*(gateway.url for gateway in gateways))
    await run.works()
    for gateway in gateways:
        await gateway.stop()
        await test.is_renewed()
        await gateway.start()
    await run.works()
    await run.terminate()
    await test.is_free()
    assert len({step.split()[-1] for step in run.steps()}) == 1, "the fencing token has changed"


@case
async def a_waiter_and_a_holder_leave_a_gateway_that_hangs(test: Test) -> None:
    await outlive_two_gateways(test, signal.SIGSTOP)


@case
async def the_work_stops_if_the_only_gateway_is_killed(test: Test) -> None:
    gateway = await test.new_gateway()
    run = await test.start(gateway.url)
    await run.works()
    gateway.process.kill()
    await run.exits(1, "stopped: no renewal before the deadline")
    assert "is not released" in run.errors.read_text()


@case
async def a_waiter_and_a_holder_survive_a_killed_gateway(test: Test) -> None:
    await outlive_two_gateways(test, signal.SIGKILL)


@case
async def a_waiter_survives_a_rolling_restart(test: Test) -> None:
    gateways = [await test.new_gateway() for _ in range(3)]
    await test.block()
    run = await test.start(*(gateway.url for gateway in gateways), steps=1)
    for _ in gateways:
        gateway = await test.is_waiting_in(*gateways)
        await gateway.stop()
        await gateway.start()
    await test.unblock()
    await run.exits(0)
    await test.is_free()


@case
async def a_waiter_keeps_its_position_while_its_only_gateway_restarts(test: Test) -> None:
    gateway = await test.new_gateway()
    await test.block()
    run = await test.start(gateway.url, steps=1)
    await test.expect(lambda lock: any(each["waits_for_ms"] > 3000 for each in lock.get("waiters", [])), gateway)
    await gateway.stop()
    await gateway.start()
    await test.is_waiting_in(gateway)
    waiters = await call("GET", f"{gateway.url}/locks/{test.key}", until=lambda lock: lock.get("waiters"))
    assert waiters["waiters"][0]["waits_for_ms"] > 3000
    await test.unblock()
    await run.exits(0)


@case
async def healthy_work_releases_with_its_fencing_token(test: Test) -> None:
    test.key += "/a b+c#d?e%f&é"
    proxy = await test.proxy()
    run = await test.start(proxy.url, steps=2, REDLOCKD_SERVER=f"http://127.0.0.1:{free_port()}")
    await test.expect(lambda lock: lock["state"] == "held" or run.steps())
    await run.exits(0)
    await test.is_free()
    assert len(run.steps()) == 2
    # A busy machine can cause retries.
    if len(proxy.requests["POST"]) == 1:
        assert f"fencing_token={run.steps()[0].split()[-1]} " in proxy.requests["DELETE"][0]


@case
async def an_acquire_whose_response_is_lost_is_retried(test: Test) -> None:
    proxy = await test.proxy(POST=[no_quorum, lose_response, cut])
    run = await test.start(proxy.url, steps=1)
    await run.exits(0)
    await test.is_free()
    assert len(run.steps()) == 1 and len(lease_ids(proxy)) == 1


@case
async def a_late_duplicate_of_an_acquire_does_not_defeat_the_release(test: Test) -> None:
    withheld: list[Request] = []

    async def withhold(request: Request) -> bytes:
        withheld.append(request)
        return b""

    async def after_the_duplicate(request: Request) -> bytes:
        await forward(withheld[0])
        return bytes(await forward(request))

    proxy = await test.proxy(POST=[withhold], DELETE=[after_the_duplicate])
    await (await test.start(proxy.url, steps=0)).exits(0)
    await test.is_free()
    assert "fencing_token" not in proxy.requests["DELETE"][0]


@case
async def a_grant_counts_from_when_its_request_was_sent(test: Test) -> None:
    async def delay_until_it_is_over(request: Request) -> bytes:
        response = await forward(request)
        await asyncio.sleep(1)
        return re.sub(rb'(?<="stop_after_ms":)\d+', lambda old: b"1500".ljust(len(old[0])), response)

    run = await test.start((await test.proxy(POST=[delay_until_it_is_over] * 99)).url)
    await run.exits(1, "not acquired: the response came too late")
    await test.is_free()
    assert not run.steps()


@case
async def a_release_that_does_not_arrive_is_retried(test: Test) -> None:
    await (await test.start((await test.proxy(DELETE=[cut, no_quorum])).url, steps=0)).exits(0)
    await test.is_free()


@case
async def a_release_whose_response_is_lost_reports_no_loss(test: Test) -> None:
    async def lose_to_the_next_holder(request: Request) -> bytes:
        await forward(request)
        await test.block()
        return b""

    # The other gateway does not know how so short a lease has ended.
    first, second = await test.proxy(DELETE=[lose_to_the_next_holder]), await test.proxy(test.other)
    await (await test.start(first.url, second.url, steps=0)).exits(0)
    assert second.requests["DELETE"]


@case
async def a_retried_release_still_reports_a_forced_release(test: Test) -> None:
    async def force_instead(_: Request) -> bytes:
        await test.force()
        return b""

    proxy = await test.proxy(DELETE=[force_instead])
    await (await test.start(proxy.url, steps=0)).exits(1, "finished, but the lock is lost")


@case
async def a_forced_release_stops_the_work(test: Test) -> None:
    run = await test.start(test.gateway.url)
    await run.works()
    await test.force()
    await run.exits(1, "stopped: the lock is lost")


@case
async def sigterm_ends_a_wait(test: Test) -> None:
    await test.block()
    # This proxy keeps the request open after the holder has left, so only a release can end it.
    proxy = await test.proxy()
    run = await test.start(proxy.url)
    await test.is_waiting_in(test.gateway)
    await run.terminate()
    await test.unblock()
    await test.is_free()
    assert proxy.requests["DELETE"] and not run.steps()


@case
async def sigterm_releases_a_grant_that_is_on_its_way(test: Test) -> None:
    async def keep_the_response(request: Request) -> bytes:
        await forward(request)
        return bytes(await hang(request))

    run = await test.start((await test.proxy(POST=[keep_the_response] * 99)).url)
    await test.expect(lambda lock: lock["state"] == "held")
    await run.terminate()
    await test.is_free()
    assert not run.steps()


@case
async def sigterm_stops_the_work_before_the_release(test: Test) -> None:
    steps_at_release: list[str] = []

    async def count_steps_and_hang(request: Request) -> bytes:
        steps_at_release.extend(run.steps())
        return bytes(await hang(request))

    # Work that went on would make more steps until the release is retried.
    run = await test.start((await test.proxy(DELETE=[count_steps_and_hang])).url)
    await run.works()
    await run.terminate()
    await test.is_free()
    assert run.steps() == steps_at_release


@case
async def a_refusal_is_not_retried_and_shows_no_secret(test: Test) -> None:
    digest = hashlib.sha256(API_TOKEN.encode()).hexdigest()
    gateway = await test.new_gateway("--tokens", f"token = [{{name = 'a', allow = ['*:mine/'], sha256 = '{digest}'}}]")
    refusals = (401, "a", f"{API_TOKEN}-2"), (403, "a", API_TOKEN), (400, "mine/../a", API_TOKEN)
    for status, test.key, api_token in refusals:
        proxy = await test.proxy(gateway)
        run = await test.start(proxy.url, REDLOCKD_TOKEN=api_token)
        await run.exits(1, f"not acquired: status {status}")
        # A busy machine can cause a retry.
        assert len(proxy.requests["POST"]) <= 2
        assert not any(secret in run.errors.read_text() for secret in (API_TOKEN, *lease_ids(proxy)))


@case
async def a_wrong_address_is_reported_before_the_wait_is_over(test: Test) -> None:
    url, started = f"http://127.0.0.1:{free_port()}", time.monotonic()
    run = await test.start(REDLOCKD_SERVER=url, REDLOCKD_TOKEN=API_TOKEN)
    await run.exits(1, f"not acquired: no response from {url}")
    assert time.monotonic() - started < 30 and API_TOKEN not in run.errors.read_text()
    await (await test.start(f"{test.gateway.url}/wrong")).exits(1, "not acquired: status 404")


@case
async def gateways_that_share_no_nodes_are_refused(test: Test) -> None:
    embedded = await Gateway(test.processes, [test.redlockd, f"--data-dir={test.folder}/data"]).start()
    await (await test.start(embedded.url, test.gateway.url)).exits(1, "not acquired: status 400")


async def a_service_uses_many_locks_at_once(test: Test) -> None:
    # With a smaller common pool, CompletableFuture would not use it.
    pool = "-Djava.util.concurrent.ForkJoinPool.common.parallelism=2"
    run = await test.spawn(*test.holder[:-1], pool, "HolderInService", REDLOCKD_SERVER=test.gateway.url)
    await run.exits(0)


async def main(folder: str, redlockd: str, word: str = "", examples: str = str(HERE.parents[2] / "examples")) -> bool:
    async with Processes() as processes:
        for source in (f"{examples}/Holder.java", f"{HERE}/HolderInService.java"):
            # A failure shows in the cases that need the class.
            await (await processes.start("javac", "-Xlint:all", "-Werror", "-cp", folder, "-d", folder, source)).wait()
        nodes = await processes.start_nodes(redlockd, folder)
        gateway, other = [await Gateway(processes, [redlockd, *node_options(nodes)]).start() for _ in range(2)]
        holders = {"shell": [f"{examples}/holder.sh"], "java": [*JAVA, "-cp", folder, "Holder"]}
        room = asyncio.Semaphore(CASES_AT_ONCE)

        async def passes(function: Case, language: str) -> bool:
            key = f"{language}-{function.__name__}"
            test = Test(redlockd, nodes, gateway, other, holders[language], key, Path(tempfile.mkdtemp(dir=folder)))
            name = f"{language}: {function.__name__.replace('_', ' ')}"
            async with room, test.processes:
                started = time.monotonic()
                try:
                    await asyncio.wait_for(function(test), CASE_SECONDS)
                except (AssertionError, KeyError, TimeoutError):
                    print(f"FAIL {name}\n{traceback.format_exc()}", *(run.errors.read_text() for run in test.runs))
                    return False
                print(f"ok   {time.monotonic() - started:4.1f} s  {name}", flush=True)
                return True

        plan = [(a_service_uses_many_locks_at_once, "java"), *((each, name) for each in CASES for name in holders)]
        results = await asyncio.gather(*(passes(each, name) for each, name in plan if word in each.__name__))
    print(f"{sum(results)} of {len(results)} cases have passed")
    return bool(results) and all(results)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(not asyncio.run(main(scratch, *sys.argv[1:])))
