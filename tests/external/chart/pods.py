"""Runs the containers of a rendered chart as local processes, with a Redis server for each Valkey pod."""
import contextlib
import json
import pathlib
import re
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

REDLOCKD = pathlib.Path(__file__).resolve().parents[3] / "target/debug/redlockd"
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def wait_until(condition, what):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


def listens(port):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


class Gateway:
    def __init__(self, port):
        self.port = port

    def request(self, path, method=None, **fields):
        """Returns the status and the body of the response. With fields, the default method is POST."""
        data = urllib.parse.urlencode(fields).encode() or None
        try:
            response = HTTP.open(urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", data, method=method), timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.load(response)


class Pods(contextlib.ExitStack):
    """Starts processes, and ends them at the end of its `with` block."""

    def __init__(self):
        super().__init__()
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.ports = []

    def spawn(self, command, **options):
        process = self.enter_context(subprocess.Popen(command, cwd=self.folder, stdin=subprocess.DEVNULL, **options))
        self.callback(process.kill)
        return process

    def start_servers(self, stateful_set):
        """Starts the servers that do not run yet, with the arguments of their container."""
        arguments = stateful_set["spec"]["template"]["spec"]["containers"][0]["args"]
        while len(self.ports) < stateful_set["spec"]["replicas"]:
            port = free_port()
            local = ["--bind", "127.0.0.1", "--port", str(port)]
            data = tempfile.mkdtemp(dir=self.folder)
            self.spawn(["redis-server", *(data if word == "/data" else word for word in arguments), *local], stdout=subprocess.DEVNULL)
            wait_until(lambda: listens(port), "a server listens")
            self.ports.append(port)

    def is_ready(self, stateful_set, index):
        """Runs the readiness probe of a server."""
        *shell, script = stateful_set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"]["exec"]["command"]
        return subprocess.run([*shell, script.replace("valkey-cli", f"redis-cli -p {self.ports[index]}")]).returncode == 0

    def local(self, text):
        """Replaces the DNS names of the Valkey pods with the addresses of their servers."""
        return re.sub(r"[\w-]+-valkey-(\d)\.[\w.-]+:6379", lambda match: f"127.0.0.1:{self.ports[int(match[1])]}", text)

    def start(self, container, pod, resources, **variables):
        """Starts a container of a pod, with the files of the ConfigMaps that it mounts."""
        arguments = container["args"]
        volumes = {volume["name"]: volume for volume in pod.get("volumes", [])}
        files = {resource["metadata"]["name"]: resource["data"] for resource in resources if resource["kind"] == "ConfigMap"}
        for mount in container.get("volumeMounts", []):
            folder = tempfile.mkdtemp(dir=self.folder)
            for name, text in files[volumes[mount["name"]]["configMap"]["name"]].items():
                pathlib.Path(folder, name).write_text(self.local(text))
            arguments = [word.replace(mount["mountPath"], folder) for word in arguments]
        environment = {variable["name"]: self.local(variable["value"]) for variable in container["env"] if "value" in variable}
        return self.spawn([REDLOCKD, *arguments], env=environment | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def start_gateway(self, pod, resources):
        port = free_port()
        addresses = {"REDLOCKD_LISTEN": f"127.0.0.1:{port}", "REDLOCKD_METRICS_LISTEN": f"127.0.0.1:{free_port()}"}
        self.start(pod["containers"][0], pod, resources, REDLOCKD_LOG_LEVEL="error", **addresses)
        wait_until(lambda: listens(port), "a gateway listens")
        return Gateway(port)


def assert_exits(process, code):
    """Waits for the exit code of a container, and returns its output."""
    output, _ = process.communicate(timeout=60)
    assert process.returncode == code, f"{process.args} exits with {process.returncode}:\n{output}"
    return output
