# Three members on one machine, without TLS or users. Clients there use 127.0.0.1:2379, :12379 and :22379.
#
#   openssl rand -hex 32 > packaging/autopilot-secret
#   docker compose -f packaging/compose.yaml up --wait
name: kvorum

x-member: &member
  image: ${KVORUM_IMAGE:-localhost/kvorum:0.6.0}
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  secrets: [autopilot]
  environment:
    KVORUM_DATA_DIR: /var/lib/kvorum/data
    KVORUM_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    KVORUM_LISTEN_PEER_URLS: http://0.0.0.0:2380
    KVORUM_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
    KVORUM_AUTOPILOT: "true"
    KVORUM_AUTOPILOT_SECRET_FILE: /run/secrets/autopilot
    KVORUM_COMPACT_NEAR_QUOTA: "true"
    KVORUM_AUTO_DISARM: "true"
  healthcheck:
    test: [CMD, kvorumctl, endpoint, health]
    interval: 5s
    start_period: 1m

services:
  m1:
    <<: *member
    command: [kvorum, --name=m1, "--advertise-client-urls=http://m1:2379", "--initial-advertise-peer-urls=http://m1:2380"]
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["m1:/var/lib/kvorum"]
  m2:
    <<: *member
    command: [kvorum, --name=m2, "--advertise-client-urls=http://m2:2379", "--initial-advertise-peer-urls=http://m2:2380"]
    ports: ["127.0.0.1:12379:2379"]
    volumes: ["m2:/var/lib/kvorum"]
  m3:
    <<: *member
    command: [kvorum, --name=m3, "--advertise-client-urls=http://m3:2379", "--initial-advertise-peer-urls=http://m3:2380"]
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["m3:/var/lib/kvorum"]

volumes: {m1: {}, m2: {}, m3: {}}

secrets:
  autopilot: {file: ./autopilot-secret}
