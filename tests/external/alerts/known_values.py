#!/usr/bin/env python3
"""Checks the value of every dashboard panel against a workload with known numbers.

    tests/external/alerts/known_values.py PROGRAM [COMMAND...]

Three gateways run on three Redis servers, behind a round-robin proxy, and Prometheus scrapes them.
COMMAND runs while locks are held and awaited, with the URL of a gateway as its last argument.
"""

import contextlib
import itertools
import json
import re
import select
import shlex
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support"))
from ports import free_port

ROOT = Path(__file__).resolve().parents[3]
DASHBOARD = json.loads((ROOT / "helm/files/dashboard.json").read_text())
PANELS = [panel for panel in DASHBOARD["panels"] if "targets" in panel]
VARIABLES = {variable["name"]: variable for variable in DASHBOARD["templating"]["list"]}
# The choice for gateways without a cluster or a namespace.
NONE = "(none)?"
CYCLES, CRASHES, HOLDERS, WAITERS, REFUSALS, TIMEOUTS = 60, 3, 4, 6, 5, 2
# Also the crashed leases, the one that is forced, and the one whose holder is asked to release it.
GRANTS = CYCLES + CRASHES + HOLDERS + 2
WITHOUT_QUORUM = {"QuorumLost", "QuorumAtRisk", "NodeDown", "ErrorBudgetFast", "ErrorBudgetSlow"}
# What Grafana makes of $__rate_interval with a minimum step of one minute.
WINDOW = 240

Range = tuple[float, float]


def exactly(value: float) -> Range:
    return value, value


def counted(low: float, high: float | None = None) -> Range:
    """The rate of so many events in the window. Prometheus extrapolates a little."""
    return low / WINDOW * 0.99, (high or low) / WINDOW * 1.15


def each(names: str, expected: Range) -> dict[str, Range]:
    return dict.fromkeys(names.split(","), expected)


NODES, GATEWAYS, ZERO = "n1,n2,n3", "g1,g2,g3", {"": exactly(0)}
# The waits of this workload take at least 1.2 s.
QUICK = 1e-6, 0.9
SOME = counted(1, 10_000)
EXPECTED: dict[str, dict[str, Range]] = {
    "Live gateways": {"": exactly(3)},
    "Voting nodes": {"": exactly(3)},
    "Nodes that may still fail": {"": exactly(1)},
    "Failed requests": ZERO,
    "Response time, p99": {"": QUICK},
    "Unsafe findings": ZERO,
    "Requests": {"POST 200": counted(GRANTS), "POST 423": counted(REFUSALS + TIMEOUTS), "PUT 200": SOME, "GET 200": SOME, "DELETE 200": counted(CYCLES + 3)},
    "Response time": each("POST p50,POST p99,PUT p50,PUT p99,GET p50,GET p99,DELETE p50,DELETE p99", QUICK),
    "Waiting requests": {"waiting": exactly(WAITERS)},
    "Waiting time": {"longest current wait": (8, 50), "p99 of single requests": (1, 5)},
    "Held locks": {"lock": exactly(HOLDERS), "semaphore": exactly(0)},
    "Lost leases": {"expired": exactly(CRASHES), "forced": exactly(1)},
    "Outcomes of acquires": {"granted": counted(GRANTS), "locked": counted(REFUSALS + TIMEOUTS)},
    "Lease duration": {"p50": QUICK, "p99": (1, 5)},
    "Rounds": {"rounds": counted(GRANTS, 1000), "second rounds": counted(0, 20), "widened": counted(0, 1000)},
    "Other operations": {"extend extended": SOME, "release released": counted(CYCLES + 1), "force released": counted(2), "inspect held": SOME, "inspect free": SOME},
    "Authentication failures": ZERO,
    "Up": each(NODES, exactly(1)),
    "Quarantined": each(NODES, exactly(0)),
    "What quarantined nodes wait for": ZERO,
    "Votes per node": each("n1 freed,n2 freed", counted(1, CYCLES + 3)),
    "Batch duration, p99": each(NODES, QUICK),
    "Round trip of probes": each(NODES, QUICK),
    "Clock offsets": each(NODES, (0, 0.1)),
    "Faults": each(NODES, exactly(0)),
    "Connections to nodes": each("n1 idle,n2 idle,n3 idle", (1, 100)),
    "Repairs after node restarts": {"leases restored": counted(0, HOLDERS), "rejoined nodes": exactly(0)},
    "CPU": each(GATEWAYS, (1e-6, 1)),
    "Memory": each(GATEWAYS, (1e6, 1e9)),
    "Requests in flight": each(GATEWAYS, (WAITERS / 3, WAITERS / 3 + HOLDERS)),
    "Client connections": each(GATEWAYS, (WAITERS / 3, 30)),
    "Limits hit": ZERO,
    "Pending undo commands": each(GATEWAYS, exactly(0)),
}
# These have further series, which depend on timing.
PARTIAL = {"Votes per node", "Connections to nodes"}


def call(method: str, url: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(urllib.request.Request(url, method=method), timeout=70) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read().decode()
    except OSError as error:
        return 0, str(error)


def expect(status: int, method: str, url: str) -> Any:
    response = call(method, url)
    assert response[0] == status, (method, url, response)
    return json.loads(response[1])


def eventually(problems: Callable[[], object]) -> None:
    """Waits until `problems` returns none."""
    end = time.monotonic() + 30
    while found := problems():
        assert time.monotonic() < end, found
        time.sleep(0.3)


def round_robin(ports: list[int]) -> str:
    """Starts a proxy that gives each connection to the next port, and returns its URL."""
    turns = itertools.cycle(ports)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", next(turns))) as upstream:
                other = {self.request: upstream, upstream: self.request}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    proxy = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay)
    proxy.daemon_threads = True
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{proxy.server_address[1]}"


def expression(target: dict[str, str], cluster: str = NONE, namespace: str = NONE) -> str:
    """Fills in the variables as Grafana does, which assumes a scrape interval of 15 s by default."""
    window = f"{WINDOW}s" if target.get("interval") == "1m" else "1m"
    text = target["expr"].replace("$__rate_interval", window).replace("${__range_s}", "3600")
    return text.replace("$cluster", cluster).replace("$namespace", namespace).replace("$job", VARIABLES["job"]["allValue"])


class Site:
    """The servers, which end with `stack`."""

    def __init__(self, program: str, stack: contextlib.ExitStack) -> None:
        self.program, self.stack = program, stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        *redis_ports, prometheus_port = (free_port() for _ in range(4))
        self.servers = [self.start("redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "") for port in redis_ports]
        self.nodes = [f"--node=n{number}=redis://127.0.0.1:{port}" for number, port in enumerate(redis_ports, 1)]
        subprocess.run([program, "init", "--wait=30s", *self.nodes], check=True, capture_output=True)
        ports = [free_port() for _ in range(3)]
        self.urls = [f"http://127.0.0.1:{port}" for port in ports]
        self.gateways = [self.start_gateway(url) for url in self.urls]
        self.proxy = round_robin(ports)
        targets = [{"targets": [f"127.0.0.1:{port}"], "labels": {"instance": f"g{number}"}} for number, port in enumerate(ports, 1)]
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(ROOT / "helm/files/alerts.yaml")],
            "scrape_configs": [{"job_name": "redlockd", "static_configs": targets}],
        }
        (self.directory / "prometheus.yml").write_text(json.dumps(settings))
        self.prometheus = f"http://127.0.0.1:{prometheus_port}"
        self.start("prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{prometheus_port}")
        eventually(lambda: call("GET", f"{self.prometheus}/-/ready")[0] != 200)
        eventually(lambda: len(self.query("redlockd_build_info")) != 3)

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        log = self.stack.enter_context((self.directory / "log").open("a"))
        process = self.stack.enter_context(subprocess.Popen(command, cwd=self.directory, stdin=subprocess.PIPE, stdout=log, stderr=log))
        self.stack.callback(process.kill)
        return process

    def start_gateway(self, url: str) -> subprocess.Popen[bytes]:
        gateway = self.start(self.program, *self.nodes, "--node-timeout=5s", "--audit", f"--listen={url.removeprefix('http://')}")
        eventually(lambda: call("GET", f"{url}/readyz")[0] != 200)
        return gateway

    def hold(self, key: str) -> None:
        owner = f"--owner=payments-reconciliation-worker-7d9f8c6b5-{key[-5:]}"
        self.start(self.program, "lock", key, "--ttl=6s", owner, f"--server={self.proxy}", "--", "cat")
        eventually(lambda: expect(200, "GET", f"{self.proxy}/locks/{key}")["state"] != "held")

    def run(self, *arguments: str) -> str:
        """Runs the program at a terminal, where it also prints hints."""
        command = ["script", "--quiet", "--command", shlex.join([self.program, *arguments]), "/dev/null"]
        return subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=False).stdout

    def query(self, text: str) -> list[tuple[dict[str, str], float]]:
        found = expect(200, "GET", f"{self.prometheus}/api/v1/query?{urllib.parse.urlencode({'query': text})}")
        return [(series["metric"], float(series["value"][1])) for series in found["data"]["result"]]

    def values(self, panel: dict[str, Any]) -> dict[str, float]:
        """Returns what a panel shows, by legend."""
        shown = {}
        for target in panel["targets"]:
            for labels, value in self.query(expression(target)):
                parts = re.split(r"\{\{(\w+)\}\}", target["legendFormat"])
                legend = "".join(labels.get(part, "") if index % 2 else part for index, part in enumerate(parts))
                shown[legend.strip()] = value
        return shown

    def alerts(self) -> set[str]:
        return {labels["alertname"].removeprefix("Redlockd") for labels, _ in self.query("ALERTS")}


def work(site: Site) -> None:
    locks = f"{site.proxy}/locks"
    for number in range(CYCLES):
        lease = expect(200, "POST", f"{locks}/cycle/{number}?ttl=3s")["lease_id"]
        expect(200, "PUT", f"{locks}/cycle/{number}?ttl=4s&lease_id={lease}")
        expect(200, "DELETE", f"{locks}/cycle/{number}?lease_id={lease}")
    for number in range(CRASHES):
        expect(200, "POST", f"{locks}/crash/{number}?ttl=2s&owner=nightly")
    expect(200, "POST", f"{locks}/forced?ttl=4s")
    for key in ["asked", "stuck", *(f"job/{number}" for number in range(1, HOLDERS))]:
        site.hold(key)
    expect(200, "DELETE", f"{locks}/forced?force=true&fencing_token=9007199254740991&exact=false&reason=test")
    for number in range(WAITERS):
        url = f"{site.urls[number % 3]}/locks/stuck?wait=1m&owner=waiter-{number}"
        threading.Thread(target=call, args=("POST", url), daemon=True).start()
    for _ in range(REFUSALS):
        expect(423, "POST", f"{locks}/job/1")
    expect(200, "DELETE", f"{locks}/asked?force=true&fencing_token=9007199254740991&exact=false&ask_first=true&reason=test")
    for _ in range(TIMEOUTS):
        expect(423, "POST", f"{locks}/job/1?wait=1200ms")
    expect(200, "GET", f"{locks}/job/1?wait=1200ms")


def wrong_answers(site: Site) -> Iterator[str]:
    """Asks each gateway the questions of an on-call engineer."""
    for url in site.urls:
        for arguments, wanted in [
            (["locks"], f"waiting for stuck: {WAITERS}\n"),
            (["show", "stuck"], f"waiting in other gateways: {WAITERS * 2 // 3}\n"),
            (["show", "crash/0"], "earlier: nightly held it for 2s, expired"),
        ]:
            if wanted not in (output := site.run(*arguments, f"--server={url}")):
                yield f"{arguments}: {output}"


def wrong_panels(site: Site) -> Iterator[str]:
    for panel in PANELS:
        title = panel["title"]
        shown, expected = site.values(panel), EXPECTED[title]
        has_others = title not in PARTIAL and shown.keys() != expected.keys()
        if has_others or not all(low <= shown.get(legend, -1) <= high for legend, (low, high) in expected.items()):
            yield f"{title}: {shown}, not {expected}"


def check_audit_log(site: Site) -> None:
    lines = [json.loads(line) for line in (site.directory / "log").read_text().splitlines() if line.startswith('{"time"')]
    grants = {(line["key"], line["lease"]) for line in lines if line["outcome"] == "granted"}
    for event, count in [("release", CYCLES + 1), ("expire", CRASHES)]:
        ends = {(line["key"], line["lease"]) for line in lines if line["event"] == event}
        assert len(ends & grants) == count, (event, ends)


def check_slow_scrapes(site: Site) -> None:
    """Replays a gateway's series with one sample per minute. Every query must find data."""
    series = []
    for labels, value in site.query('{instance="g1"}'):
        name = labels.pop("__name__")
        selector = ",".join(f"{label}={json.dumps(text)}" for label, text in labels.items())
        grows = name.endswith(("_total", "_bucket"))
        series.append({"series": f"{name}{{{selector}}}", "values": f"0+{value:f}x10" if grows else f"{value:f}+0x10"})
    one = [{"labels": "{}", "value": 1}]
    targets = [target for panel in PANELS for target in panel["targets"]]
    tests = [{"expr": f"count({expression(target)}) > bool 0", "eval_time": "9m30s", "exp_samples": one} for target in targets]
    file = site.directory / "slow.yaml"
    file.write_text(json.dumps({"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": tests}]}))
    subprocess.run(["promtool", "test", "rules", file], check=True)


def check_variables() -> None:
    """Each installation can be selected, also one without labels, and is then shown alone."""
    for name, variable in VARIABLES.items():
        assert variable.get("id", name) == name, f"Grafana before 11.3 does not find the variable {name}"
        assert variable["type"] != "query" or variable["refresh"] == 2, f"{name} is read only when the page loads"
    assert VARIABLES["job"]["includeAll"]
    places = list(itertools.product(["a", NONE], repeat=2))
    series, tests = [], []
    for cluster, namespace in places:
        labels = f'cluster="{cluster}",namespace="{namespace}"'.replace(NONE, "")
        series.append({"series": f'redlockd_build_info{{job="j",{labels}}}', "values": "1"})
        live_gateways = expression(PANELS[0]["targets"][0], cluster, namespace)
        tests.append({"expr": live_gateways, "eval_time": "1m", "exp_samples": [{"labels": "{}", "value": 1}]})
    for name, count in ("cluster", 2), ("namespace", 1):
        choices = [{"labels": f'{{{name}="{choice}"}}', "value": count} for choice in ("a", NONE)]
        query = expression({"expr": VARIABLES[name]["query"].removeprefix("query_result")})
        # The choices stay during an outage.
        tests.append({"expr": query, "eval_time": "30m", "exp_samples": choices})
    file = json.dumps({"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": tests}]})
    subprocess.run(["promtool", "test", "rules", "/dev/stdin"], input=file, text=True, check=True)


def check_standbys(site: Site) -> None:
    """Standbys that list several gateways wait in short requests. Their refusals must raise no alert, not even a pending one."""
    site.hold("leader")
    for first in range(3):
        servers = ",".join(site.urls[first:] + site.urls[:first])
        site.start(site.program, "lock", "leader", "--ttl=3s", "--wait=5m", f"--server={servers}", "--", "true")
    # One try and two waits each.
    eventually(lambda: not site.query('sum(redlockd_http_requests_total{status="423"}) >= 9'))
    eventually(lambda: not site.query("sum(redlockd_waiters) == 3"))
    assert site.alerts() == set()


def green_tiles(site: Site) -> Iterator[str]:
    for panel in (panel for panel in PANELS if panel["type"] == "stat"):
        steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
        # Grafana shows "No data" in the colour of the first step.
        for value in site.values(panel).values() or [-1e9]:
            reached = [step for step in steps if step.get("value") is None or step["value"] <= value]
            if reached[-1]["color"] == "green":
                yield panel["title"]


def main(program: str, *command: str) -> None:
    assert [panel["title"] for panel in PANELS] == list(EXPECTED)
    check_variables()
    with contextlib.ExitStack() as stack:
        check_standbys(Site(str(Path(program).resolve()), stack))
    with contextlib.ExitStack() as stack:
        site = Site(str(Path(program).resolve()), stack)
        work(site)
        eventually(lambda: list(wrong_answers(site)))
        eventually(lambda: list(wrong_panels(site)))
        assert site.query("sum(redlockd_leases_held)")[0][1] == HOLDERS
        assert site.alerts() == set()
        check_audit_log(site)
        if command:
            subprocess.run([*command, site.urls[0]], check=True)
        check_slow_scrapes(site)
        assert list(green_tiles(site))

        for gateway in site.gateways:
            gateway.kill()
        eventually(lambda: list(green_tiles(site)) or site.alerts() != {"NoGateway"})

        site.start_gateway(site.urls[0])
        eventually(site.alerts)
        for server in site.servers[:2]:
            server.kill()

        def silent_alerts() -> set[str]:
            for _ in range(5):
                call("POST", f"{site.urls[0]}/locks/a")
            return WITHOUT_QUORUM - site.alerts()

        eventually(silent_alerts)
        assert site.query("redlockd_locks_held") == []
    print(f"{len(PANELS)} panels show the known values")


if __name__ == "__main__":
    main(*sys.argv[1:])
