"""Plays the kubelet for one pod: runs its init containers, and then its only container."""

import base64
import functools
import os
import re
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import api
from containers import Container, Image
from network import new_address
from sandbox import STATE, Json


@functools.cache
def pull(name: str) -> Image:
    """Returns an image that `kind load` has loaded."""
    return Image.named("localhost/kind/" + name.replace(":", "-"))


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME) if there is such a variable, and $$ with $."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda found: "$" if found[0] == "$$" else variables.get(found[1], found[0]), text)


class Pod:
    def __init__(self, pod: Json) -> None:
        self.spec, self.address = pod["spec"], new_address()
        self.uid, self.namespace, self.name = (pod["metadata"][key] for key in ("uid", "namespace", "name"))
        self.path = f"namespaces/{self.namespace}/pods/{self.name}"
        self.deleted = threading.Event()
        (self.main,) = self.spec["containers"]
        self.containers = [*self.spec.get("initContainers", []), self.main]
        waiting = {"imageID": "", "ready": False, "restartCount": 0, "state": {"waiting": {}}}
        self.statuses = {of["name"]: {"name": of["name"], "image": of["image"], **waiting} for of in self.containers}

    def run(self) -> None:
        self.report("Succeeded" if all(map(self.run_container, self.containers)) else "Failed", self.main)
        self.deleted.wait()
        api.call(self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}, "DELETE")

    def run_container(self, spec: Json) -> bool:
        """Restarts a container as the pod's policy says. Returns whether it has succeeded."""
        phase = "Running" if spec is self.main else "Pending"
        restarts = 0
        while not self.deleted.is_set():
            try:
                container = self.create(spec)
            except (KeyError, subprocess.CalledProcessError):
                # A secret, a ConfigMap or the image is missing.
                self.report("Pending", spec, state={"waiting": {"reason": "ContainerCreating"}})
            else:
                process = self.start(spec, container)
                self.report(phase, spec, state={"running": {}}, restartCount=restarts)
                code = self.supervise(spec, container, process)
                self.report(phase, spec, ready=False, state={"terminated": {"exitCode": code}})
                if self.spec["restartPolicy"] == "Never" or (code == 0 and spec is not self.main):
                    return code == 0
                restarts += 1
            self.deleted.wait(2)
        return False

    def create(self, spec: Json) -> Container:
        image = pull(spec["image"])
        variables: dict[str, str] = {}
        for variable in spec.get("env", []):
            variables[variable["name"]] = self.value(variable, variables)
        mounts = {mount["mountPath"]: self.volume(mount["name"]) for mount in spec.get("volumeMounts", [])}
        security = self.spec["securityContext"] | spec.get("securityContext", {})
        user = f"{security['runAsUser']}:{security.get('runAsGroup', 0)}" if "runAsUser" in security else None
        is_read_only = security.get("readOnlyRootFilesystem", False)
        container = Container(image, self.namespace, self.address, variables, mounts, user, is_read_only)
        container.register(self.uid)
        return container

    def start(self, spec: Json, container: Container) -> "subprocess.Popen[bytes]":
        words = container.image.command(spec.get("command"), spec.get("args"))
        command = [expand(word, container.variables) for word in words]
        logs = STATE / "containerLogs" / self.namespace / self.name
        logs.mkdir(parents=True, exist_ok=True)
        with open(logs / spec["name"], "a") as log:
            print("$", *command, file=log, flush=True)
            return container.start(command, log)

    def supervise(self, spec: Json, container: Container, process: "subprocess.Popen[bytes]") -> int:
        """Probes a container until it exits or the pod is deleted. Returns its exit code."""
        probe = spec.get("readinessProbe", {})
        failures = threshold = probe.get("failureThreshold", 1)
        while not self.deleted.wait(probe.get("periodSeconds", 0.2)) and process.poll() is None:
            failures = 0 if spec is self.main and self.passes(probe, container) else failures + 1
            if (failures < threshold) != self.statuses[spec["name"]]["ready"]:
                self.report("Running", spec, ready=failures < threshold)
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(self.spec["terminationGracePeriodSeconds"])
        process.kill()
        return process.wait()

    def passes(self, probe: Json, container: Container) -> bool:
        if "exec" in probe:
            return container.succeeds(probe["exec"]["command"])
        if request := probe.get("httpGet"):
            port = api.port_number(self.main, request["port"])
            try:
                urlopen(f"http://{self.address}:{port}{request['path']}", timeout=10).close()
            except OSError:
                return False
        return True

    def report(self, phase: str, spec: Json, **change: Json) -> None:
        self.statuses[spec["name"]].update(change)
        *first, main = self.statuses.values()
        condition = {"status": str(main["ready"]), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        status = {
            "phase": phase,
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "conditions": [{"type": kind, **condition} for kind in ("Ready", "ContainersReady")],
            "initContainerStatuses": first,
            "containerStatuses": [main],
        }
        api.call(f"{self.path}/status", {"metadata": {"uid": self.uid}, "status": status}, "PATCH")

    def data(self, kind: str, name: str) -> dict[str, str]:
        data = api.call(f"namespaces/{self.namespace}/{kind}/{name}")["data"]
        return {key: base64.b64decode(text).decode() if kind == "secrets" else text for key, text in data.items()}

    def value(self, variable: Json, earlier: dict[str, str]) -> str:
        for field, source in variable.get("valueFrom", {}).items():
            if field == "fieldRef":
                return str({"metadata.name": self.name}[source["fieldPath"]])
            kind = {"secretKeyRef": "secrets", "configMapKeyRef": "configmaps"}[field]
            return self.data(kind, source["name"])[source["key"]]
        return expand(variable.get("value", ""), earlier)

    def volume(self, name: str) -> Path:
        volume = next(volume for volume in self.spec["volumes"] if volume["name"] == name)
        owner = self.uid
        if claim := volume.get("persistentVolumeClaim"):
            claims = f"namespaces/{self.namespace}/persistentvolumeclaims"
            owner = api.call(f"{claims}/{claim['claimName']}")["metadata"]["uid"]
        group = self.spec["securityContext"].get("fsGroup", 0)
        path = STATE / "volumes" / f"{owner}-{name}"
        path.mkdir(exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        for field, kind, key in ("secret", "secrets", "secretName"), ("configMap", "configmaps", "name"):
            if source := volume.get(field):
                data = self.data(kind, source[key])
                chosen = {item["path"]: data[item["key"]] for item in source.get("items", [])}
                for file, text in (chosen or data).items():
                    draft = path / f".{threading.get_ident()}"
                    draft.write_text(text)
                    draft.chmod(source["defaultMode"])
                    draft.rename(path / file)
        return path

    def update_secret(self, name: str) -> None:
        """Replaces the files of a mounted secret. Unlike the real kubelet, it does so at once, and one file at a time."""
        for volume in self.spec.get("volumes", []):
            if volume.get("secret", {}).get("secretName") == name:
                with suppress(KeyError):
                    self.volume(volume["name"])
