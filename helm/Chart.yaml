apiVersion: v2
name: redlockd
description: Distributed locks over HTTP, with fencing tokens, on a quorum of Redis or Valkey nodes
type: application
version: 0.13.0
appVersion: 0.13.0
kubeVersion: ">=1.28.0-0"
keywords: [lock, distributed-lock, redlock, redis, valkey, fencing-token]
maintainers:
  - name: The redlockd authors
annotations:
  artifacthub.io/category: database
  artifacthub.io/license: MIT OR Apache-2.0
  artifacthub.io/prerelease: "true"
