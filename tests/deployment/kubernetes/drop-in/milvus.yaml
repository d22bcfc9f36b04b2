# The etcd service of Milvus standalone (milvus-io/milvus, deployments/docker/standalone), which runs etcd's own image.
name: milvus

services:
  etcd:
    image: ${IMAGE:?}
    command: [etcd, "-advertise-client-urls=http://etcd:2379", -listen-client-urls, "http://0.0.0.0:2379", --data-dir, /etcd]
    environment:
      ETCD_QUOTA_BACKEND_BYTES: "4294967296"
      ETCD_SNAPSHOT_COUNT: "50000"
      ETCD_AUTO_COMPACTION_MODE: revision
      ETCD_AUTO_COMPACTION_RETENTION: "1000"
    volumes: ["./milvus/etcd:/etcd"]
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 30s, timeout: 20s, retries: 3}
