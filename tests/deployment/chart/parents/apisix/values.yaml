# The values that APISIX's chart 2.14.0 passes down.
global: {imagePullSecrets: []}
etcd:
  enabled: true
  replicaCount: 3
  image: {registry: docker.io, repository: bitnamilegacy/etcd, tag: latest}
  service: {port: 2379}
  auth:
    rbac: {create: false, rootPassword: ""}
    tls: {enabled: false, existingSecret: "", certFilename: "", certKeyFilename: "", verify: true, sni: ""}
  containerSecurityContext: {enabled: false}
  autoCompactionMode: periodic
  autoCompactionRetention: 1h
  prefix: /apisix
  timeout: 30
