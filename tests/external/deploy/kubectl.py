"""Plays `kubectl exec deployment/NAME` and `kubectl port-forward service/NAME`."""

import argparse
import sys

import api
from containers import Container
from network import forward

parser = argparse.ArgumentParser()
parser.add_argument("--namespace", default="default")
parser.add_argument("words", nargs="+")
options = parser.parse_intermixed_args()
action, target, *rest = options.words
kind, name = target.split("/")
namespace = f"namespaces/{options.namespace}"

if action == "port-forward":
    local, remote = map(int, rest[0].split(":"))
    address = api.call(f"{namespace}/{kind}s/{name}")["spec"]["clusterIP"]
    forward(("127.0.0.1", local), lambda: (address, remote))

labels = api.call(f"/apis/apps/v1/{namespace}/{kind}s/{name}")["spec"]["selector"]["matchLabels"]
selector = ",".join(map("=".join, labels.items()))
pods = api.call(f"{namespace}/pods?labelSelector={selector}&fieldSelector=status.phase=Running")["items"]
sys.exit(Container.named(pods[0]["metadata"]["uid"]).start(rest).wait() if pods else "no pod is running")
