#!/bin/sh
# Starts a single etcd with the defaults of Bitnami's image, and leaves the same files in the volume.
set -eu

# That image overrides the container's ETCD_DATA_DIR too.
export ETCD_DATA_DIR=/bitnami/etcd/data
export ETCD_LISTEN_CLIENT_URLS="${ETCD_LISTEN_CLIENT_URLS:-http://0.0.0.0:2379}"
export ETCD_ADVERTISE_CLIENT_URLS="${ETCD_ADVERTISE_CLIENT_URLS:-http://127.0.0.1:2379}"
password=${ETCD_ROOT_PASSWORD:-}
unset ETCD_ROOT_PASSWORD

if [ -z "$(ls -A $ETCD_DATA_DIR)" ]; then
    # On loopback, so that the test does not take this etcd for the final one.
    ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379 etcd &
    until etcdctl endpoint health; do sleep 1; done
    etcdctl member list | cut -d , -f 1 > $ETCD_DATA_DIR/member_id
    if [ -n "$password" ]; then
        etcdctl user add "root:$password"
        etcdctl user grant-role root root
        etcdctl auth enable
    fi
    kill $!
    wait
fi
exec etcd
