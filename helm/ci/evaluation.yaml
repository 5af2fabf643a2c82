# Everything in one cluster, to look at it.
replicaCount: 2
# kind on two cores has 1,050m free. The jobs and the test pod request as much as a gateway.
resources:
  requests:
    cpu: 50m
valkey:
  enabled: true
  count: 5
  # Also on fewer than five hosts.
  antiAffinity: preferred
auth:
  insecureNoAuth: true
