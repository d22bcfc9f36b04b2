# The three etcd services of Patroni's demo (patroni/patroni, docker-compose.yml), which run Patroni's image. They name no data
# directory and no advertised client URL. The demo has no volumes: here each member has one at the stand-in's working directory.
name: patroni

x-member: &member
  environment:
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    ETCD_INITIAL_CLUSTER_TOKEN: tutorial
    ETCD_INITIAL_CLUSTER_STATE: new
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_UNSUPPORTED_ARCH: arm64

services:
  etcd1:
    <<: *member
    image: ${IMAGE:?}
    hostname: etcd1
    command: [etcd, --name, etcd1, --initial-advertise-peer-urls, "http://etcd1:2380"]
    volumes: ["etcd1:/var/lib/postgresql"]
  etcd2:
    <<: *member
    image: ${IMAGE:?}
    hostname: etcd2
    command: [etcd, --name, etcd2, --initial-advertise-peer-urls, "http://etcd2:2380"]
    volumes: ["etcd2:/var/lib/postgresql"]
  etcd3:
    <<: *member
    image: ${IMAGE:?}
    hostname: etcd3
    command: [etcd, --name, etcd3, --initial-advertise-peer-urls, "http://etcd3:2380"]
    volumes: ["etcd3:/var/lib/postgresql"]

volumes: {etcd1: {}, etcd2: {}, etcd3: {}}
