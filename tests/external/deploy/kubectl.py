"""Plays `kubectl exec deployment/NAME` and `kubectl port-forward service/NAME`."""

import argparse
import sys

import api
from containers import Container
from network import forward
from sandbox import output

parser = argparse.ArgumentParser()
parser.add_argument("--namespace")
parser.add_argument("words", nargs="+")
options = parser.parse_intermixed_args()
action, target, *rest = options.words
kind, name = target.split("/")
chosen = options.namespace or output("kubectl", "config", "view", "--minify", "--output", "jsonpath={..namespace}")
namespace = f"namespaces/{chosen or 'default'}"

if action == "port-forward":
    local, remote = map(int, rest[0].split(":"))
    address = api.call(f"{namespace}/{kind}s/{name}")["spec"]["clusterIP"]
    forward(("127.0.0.1", local), lambda: (address, remote))

labels = api.call(f"/apis/apps/v1/{namespace}/{kind}s/{name}")["spec"]["selector"]["matchLabels"]
selector = ",".join(map("=".join, labels.items()))
pods = api.call(f"{namespace}/pods?labelSelector={selector}&fieldSelector=status.phase=Running")["items"]
pods.sort(key=api.is_ready, reverse=True)
sys.exit(Container.named(pods[0]["metadata"]["uid"]).start(rest).wait() if pods else "no pod is running")
