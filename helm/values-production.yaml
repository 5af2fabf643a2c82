# Three gateways, and three Valkey servers with passwords and TLS. "Install it" in README.md creates the secrets.
auth:
  existingSecret: redlockd-tokens
valkey:
  enabled: true
  auth:
    existingSecret: redlockd-passwords-1
  tls:
    existingSecret: redlockd-valkey-tls
  # If your cluster has three zones, use DoNotSchedule: a volume ties its server to the zone in which it first starts.
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
  # As much as the limit, so that a host that runs out of memory evicts other pods first.
  resources:
    requests:
      memory: 512Mi
  # A new pod has a new address, and DNS caches may keep the old one for 30 s. The next server stops only after this delay.
  readinessProbe:
    initialDelaySeconds: 40
  # The probe only opens a connection, and a server with TLS logs an error for each.
  livenessProbe:
    enabled: false
