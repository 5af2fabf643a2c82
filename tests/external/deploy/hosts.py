"""Plays the hosts of the cluster: their pods and logs, Services, DNS and storage."""

import functools
import random
import ssl
from collections.abc import Callable
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import api
from kubelet import Pod
from network import Address, forward, write_hosts
from sandbox import HOST, STATE, Json, exclusively, in_background

# The servers in the chart's README.
EXAMPLE_SERVERS = {f"{name}.example.com": f"10.96.254.{number}" for number, name in enumerate("abc", 1)}
HOSTS = {"host-1": "large", "host-2": "large", "host-3": "large", "kind": "small"}
# Only one test uses the medium hosts, so it can drain them.
ZONES = {f"zoned-{number}": zone for number, zone in enumerate("aaabc", 1)}
HOSTS |= dict.fromkeys(ZONES, "medium")
# Without a rule, the scheduler puts every pod on the first of these.
UNEQUAL_CPUS = {"unequal-1": "64", "unequal-2": "1", "unequal-3": "1"}
HOSTS |= dict.fromkeys(UNEQUAL_CPUS, "unequal")
# The small host has what kind's own pods leave of two cores and 2 GiB.
CAPACITIES = {
    "large": {"cpu": "64", "memory": "64Gi"},
    "medium": {"cpu": "16", "memory": "16Gi"},
    "unequal": {"memory": "16Gi"},
    "small": {"cpu": "1050m", "memory": "1700Mi"},
}

# By their uid.
pods: dict[str, Json] = {}
services: dict[str, Json] = {}
running: dict[str, Pod] = {}
# The latest Service at each address.
routes: dict[Address, Json] = {}


def follow(kind: str, objects: dict[str, Json], on_new: Callable[[Json], None], selector: str = "") -> None:
    for event in api.watch(kind, selector):
        metadata = event["object"]["metadata"]
        uid = metadata["uid"]
        objects[uid] = event["object"]
        if event["type"] == "ADDED":
            on_new(event["object"])
        elif event["type"] == "DELETED":
            del objects[uid]
        if "deletionTimestamp" in metadata and uid in running:
            running.pop(uid).deleted.set()
        update_dns(metadata["namespace"])


def follow_secrets() -> None:
    for event in api.watch("secrets", "type!=helm.sh/release.v1"):
        metadata = event["object"]["metadata"]
        for pod in list(running.values()):
            if event["type"] == "MODIFIED" and pod.namespace == metadata["namespace"]:
                pod.update_secret(metadata["name"])


def within(namespace: str, objects: dict[str, Json]) -> list[Json]:
    return [one for one in list(objects.values()) if one["metadata"]["namespace"] == namespace]


def update_dns(namespace: str) -> None:
    with exclusively("dns"):
        names = {service["metadata"]["name"]: service["spec"]["clusterIP"] for service in within(namespace, services)}
        for pod in within(namespace, pods):
            if "subdomain" in pod["spec"] and "podIP" in pod["status"]:
                names["{hostname}.{subdomain}".format(**pod["spec"])] = pod["status"]["podIP"]
        qualified = {f"{name}.{namespace}.svc": address for name, address in names.items()}
        write_hosts(namespace, names | qualified | EXAMPLE_SERVERS)


def start_pod(pod: Json) -> None:
    started = running[pod["metadata"]["uid"]] = Pod(pod)
    in_background(started.run)


def start_service(service: Json) -> None:
    spec = service["spec"]
    address = spec["clusterIP"], spec["ports"][0]["port"]
    if spec["clusterIP"] != "None" and "selector" in spec:
        # The API server reuses the addresses of deleted Services, whose listeners are still open.
        is_listening = address in routes
        routes[address] = service
        if not is_listening:
            in_background(forward, address, lambda: choose_pod(routes[address]))


def choose_pod(service: Json) -> Address | None:
    """Returns a random pod of the Service that is ready."""
    spec = service["spec"]
    ready = filter(api.is_ready, within(service["metadata"]["namespace"], pods))
    selected = [pod for pod in ready if spec["selector"].items() <= pod["metadata"].get("labels", {}).items()]
    if not selected:
        return None
    pod = random.choice(selected)
    return pod["status"]["podIP"], api.port_number(pod["spec"]["containers"][0], spec["ports"][0]["targetPort"])


def provision(claim: Json) -> None:
    spec = {
        "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
        "accessModes": claim["spec"]["accessModes"],
        "capacity": claim["spec"]["resources"]["requests"],
        "hostPath": {"path": "/unused"},
    }
    api.call("persistentvolumes", {"metadata": {"name": claim["metadata"]["uid"]}, "spec": spec})


def define(group: str, kind: str) -> None:
    """Adds a custom resource without a schema."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    names = {"kind": kind, "plural": f"{kind.lower()}s"}
    definition = {
        "metadata": {"name": f"{names['plural']}.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": versions},
    }
    api.call("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)


def main() -> None:
    define("monitoring.coreos.com", "ServiceMonitor")
    define("monitoring.coreos.com", "PrometheusRule")
    define("cert-manager.io", "Issuer")
    define("cert-manager.io", "Certificate")
    define("gateway.networking.k8s.io", "HTTPRoute")
    status = {
        "conditions": [{"type": "Ready", "status": "True"}],
        "addresses": [{"type": "InternalIP", "address": HOST}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
    }
    for name, size in HOSTS.items():
        zone = {"topology.kubernetes.io/zone": ZONES[name]} if name in ZONES else {}
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, "size": size, **zone}}
        cpu = {"cpu": UNEQUAL_CPUS[name]} if name in UNEQUAL_CPUS else {}
        api.call("nodes", {"metadata": metadata, "status": {**status, "capacity": CAPACITIES[size] | cpu | {"pods": "110"}}})
    in_background(follow, "pods", pods, start_pod, "spec.nodeName!=")
    in_background(follow, "services", services, start_service)
    in_background(follow, "persistentvolumeclaims", {}, provision)
    in_background(follow_secrets)
    logs = ThreadingHTTPServer((HOST, 10250), functools.partial(SimpleHTTPRequestHandler, directory=STATE))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(STATE / "tls.crt", STATE / "tls.key")
    logs.socket = context.wrap_socket(logs.socket, server_side=True)
    logs.serve_forever()


if __name__ == "__main__":
    main()
