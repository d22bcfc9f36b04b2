# The values that Mayastor's chart passes down at its commit 5c0033a.
etcd:
  enabled: true
  replicaCount: 3
  service: {type: ClusterIP, port: 2379, nodePorts: {clientPort: 31379, peerPort: ""}}
  auth: {rbac: {create: false, enabled: false, allowNoneAuthentication: true}}
  client: {secureTransport: false}
  peer: {secureTransport: false}
  persistence: {enabled: true, storageClass: mayastor-etcd-localpv, size: 2Gi, reclaimPolicy: Delete}
  volumePermissions: {enabled: true, image: {repository: openebs/alpine-bash}}
  podLabels: {app: etcd, openebs.io/logging: "true"}
  podAntiAffinityPreset: hard
  removeMemberOnContainerTermination: false
  autoCompactionMode: revision
  autoCompactionRetention: 100
  extraEnvVars: [{name: ETCD_QUOTA_BACKEND_BYTES, value: "8589934592"}]
  debug: false
  externalUrl: ""
  localpvScConfig: {enabled: true}
