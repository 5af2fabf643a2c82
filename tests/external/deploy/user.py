"""What a user has: a shell, the manual, a release of the chart, and locks."""

import json
import os
import re
import signal
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import api
from network import new_address
from sandbox import ROOT, STATE, Json, eventually, output

VERSION = output("redlockd", "--version").split()[1]
CHANGE_NODES = "docs/how-to/change-nodes-with-helm.md"
OPERATE = "docs/how-to/valkey-with-helm.md"


def blocks(heading: str, page: str = "helm/README.md") -> list[str]:
    """Returns the blocks of commands between a heading and the next one."""
    section = (ROOT / page).read_text().split(f"# {heading}\n")[1].split("\n##")[0]
    return re.findall(r"(?ms)^```(?:ba)?sh\n(.*?)\n```", section)


class Shell(ExitStack):
    """Runs commands in a directory with the chart. Closing it ends the processes that they have left."""

    def __init__(self, namespace: str) -> None:
        super().__init__()
        self.directory = Path(tempfile.mkdtemp(dir=STATE))
        (self.directory / "helm").symlink_to(ROOT / "helm")
        config = STATE / f"{namespace}.kubeconfig"
        config.write_text((STATE / "kubeconfig").read_text().replace("context: {", f"context: {{namespace: {namespace}, "))
        self.variables = os.environ | {"KUBECONFIG": str(config)}

    def start(self, commands: str) -> tuple["subprocess.Popen[bytes]", Path]:
        """Returns the process and the file with its output."""
        with tempfile.NamedTemporaryFile(dir=STATE, delete=False) as log:
            process = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", commands],
                cwd=self.directory,
                env=self.variables,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        self.callback(kill, process)
        return process, Path(log.name)

    def run(self, commands: str, is_refused: bool = False) -> str:
        began = time.monotonic()
        process, log = self.start(commands)
        try:
            # Shorter than a quarantine, which no command should have to wait for.
            code = process.wait(280)
        finally:
            print(f"$ {commands}\n{log.read_text()}({time.monotonic() - began:.0f} s)")
        assert (code != 0) == is_refused, commands
        return log.read_text()

    def start_servers(self, options: str = "") -> list[str]:
        """Starts three servers outside the cluster, and returns their addresses."""
        addresses = [new_address() for _ in range(3)]
        for address in addresses:
            self.start(f"valkey-server --bind {address} --protected-mode no --save '' {options}")
        return addresses


def kill(leader: "subprocess.Popen[bytes]") -> None:
    with suppress(ProcessLookupError):
        os.killpg(leader.pid, signal.SIGKILL)
    leader.wait()


class Release(Shell):
    """The release `redlockd` in a namespace that enforces the Pod Security level `restricted`."""

    def __init__(self, namespace: str) -> None:
        super().__init__(namespace)
        self.namespace = namespace
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api.call("namespaces", {"metadata": {"name": namespace, "labels": labels}})

    def install(self, options: str, chart: str = "./helm", is_refused: bool = False) -> str:
        common = "--values helm/ci/evaluation.yaml --set valkey.count=3,drainDelaySeconds=1"
        return self.run(f"helm install redlockd {chart} {common} {options}", is_refused)

    def upgrade(self, values: str, options: str = "", is_refused: bool = False) -> str:
        return self.run(f"helm upgrade redlockd ./helm --reset-then-reuse-values --set '{values}' {options}", is_refused)

    def refusal(self, values: str) -> str:
        return self.upgrade(values, is_refused=True)

    def workload(self, path: str = "deployments/redlockd") -> Json:
        return api.call(f"/apis/apps/v1/namespaces/{self.namespace}/{path}")

    def pods(self, component: str) -> list[Json]:
        selector = f"app.kubernetes.io/component={component}"
        return list(api.call(f"namespaces/{self.namespace}/pods?labelSelector={selector}")["items"])

    def logs(self, pods: str = "*") -> str:
        """Returns the commands and the output of all containers that these pods have ever run."""
        return "".join(log.read_text() for log in (STATE / "containerLogs" / self.namespace).glob(f"{pods}/*"))

    def wait_for_rollout(self) -> None:
        self.run("kubectl rollout status deployment/redlockd")

    def address(self) -> str:
        return str(api.call(f"namespaces/{self.namespace}/services/redlockd")["spec"]["clusterIP"])

    def lock(self, target: str, method: str = "POST", lease_id: str | None = None) -> Json:
        """Sends a request through the Service, and retries while no gateway serves. Returns the body."""
        token = self.variables.get("REDLOCKD_TOKEN")
        headers = {"Authorization": f"Bearer {token}"} if token else {}

        def attempt() -> Json:
            body = json.dumps({"lease_id": lease_id} if lease_id else {}).encode()
            try:
                return json.load(urlopen(Request(f"http://{self.address()}/locks/{target}", body, headers, method=method)))
            except HTTPError as error:
                return json.load(error) if error.code < 500 else None
            except OSError:
                return None

        return eventually(f"a gateway responds to {method} {target}", attempt)

    def acquire(self, key: str, ttl: str = "5m") -> Json:
        lease = self.lock(f"{key}?ttl={ttl}&wait=10s", lease_id=os.urandom(16).hex())
        assert "fencing_token" in lease, lease
        return lease

    def start_job(self, key: str = "job") -> "subprocess.Popen[bytes]":
        """Starts a job that ends if it loses its lock."""
        job, _ = self.start(f"redlockd lock {key} --server http://{self.address()} --ttl 1m --wait 1m -- sh -c 'touch held; sleep 1h'")
        eventually("the job runs", (self.directory / "held").exists)
        return job

    def assert_kept(self, lease: Json) -> None:
        """Checks that a lease excludes others and can be extended."""
        assert self.lock(lease["key"])["status"] == 423
        extended = self.lock(f"{lease['key']}?ttl=5m", "PUT", lease["lease_id"])
        assert extended.get("fencing_token") == lease["fencing_token"], extended
