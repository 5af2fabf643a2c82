# Lets cert-manager create and renew the secret redlockd-valkey-tls. "Use cert-manager" in README.md applies this file.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: redlockd-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: redlockd-valkey-ca
spec:
  secretName: redlockd-valkey-ca
  issuerRef: {name: redlockd-self-signed}
  commonName: redlockd-valkey-ca
  isCA: true
  # Ten years, and the same key after that. Gateways and servers get a new secret at different moments, so with another key
  # the gateways would refuse the servers in between.
  duration: 87600h
  privateKey: {rotationPolicy: Never}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: redlockd-valkey-ca
spec:
  ca: {secretName: redlockd-valkey-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: redlockd-valkey-tls
spec:
  secretName: redlockd-valkey-tls
  issuerRef: {name: redlockd-valkey-ca}
  commonName: redlockd-valkey
  dnsNames: ["*.redlockd-valkey.NAMESPACE.svc"]
  usages: [digital signature, key encipherment, server auth]
