# The etcd service of APISIX's example (apache/apisix-docker, example/docker-compose.yml), which runs Bitnami's image.
name: apisix

services:
  etcd:
    image: ${IMAGE:?}
    environment:
      ALLOW_NONE_AUTHENTICATION: "yes"
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd:2379
      ETCD_ENABLE_V2: "true"
    volumes: ["data:/bitnami/etcd"]
    ports: ["2379:2379"]
    restart: always

volumes: {data: {}}
