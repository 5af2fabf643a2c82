# Nodes without passwords, the Gateway API, tokens of an issuer, and certificates of one's own.
nodes:
  addresses:
    - a=redis://a.redis.example.com:6379
    - b=redis://b.redis.example.com:6379
    - c=redis://c.redis.example.com:6379
generation: 1000000
auth:
  existingSecret: redlockd-tokens
  secretKey: roster
settings:
  jwks: https://issuer.example.com/jwks.json
  jwt_issuer: https://issuer.example.com
  jwt_audience: redlockd
networkPolicy:
  extraEgress:
    - ports: [{port: 443}]
httpRoute:
  enabled: true
  parentRefs:
    - name: public
  hostnames: [locks.example.com]
extraEnv:
  - name: OTEL_EXPORTER_OTLP_CERTIFICATE
    value: /etc/ssl/own/ca.pem
extraVolumes:
  - name: own-ca
    configMap: {name: own-ca}
extraVolumeMounts:
  - name: own-ca
    mountPath: /etc/ssl/own
    readOnly: true
