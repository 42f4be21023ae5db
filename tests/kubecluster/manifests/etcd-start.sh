#!/usr/local/bin/bash
# The start of a Pod of etcd, with the habits of Bitnami's chart: a member that was removed deletes its data and adds
# itself again as a voter, and an empty one that reaches no other starts a new cluster.
set -u

domain=etcd-headless.$NAMESPACE.svc.cluster.local
peer=http://$HOSTNAME.$domain:2380
initial=etcd-0=http://etcd-0.$domain:2380,etcd-1=http://etcd-1.$domain:2380,etcd-2=http://etcd-2.$domain:2380
state=new

ctl() {
    etcdctl "--endpoints=etcd.$NAMESPACE.svc:2379" "--user=root:$ROOT_PASSWORD" "$@"
}

if members=$(ctl member list) && [[ $members != *"$peer"* ]]; then
    echo "this member was removed, and adds itself again"
    rm -rf /data/etcd
    added=$(ctl member add "$HOSTNAME" "--peer-urls=$peer") || exit
    initial=${added#*ETCD_INITIAL_CLUSTER=\"}
    initial=${initial%%\"*}
    state=existing
fi

exec etcd "--name=$HOSTNAME" --data-dir=/data/etcd \
    --listen-client-urls=http://0.0.0.0:2379 --listen-peer-urls=http://0.0.0.0:2380 \
    "--advertise-client-urls=http://$HOSTNAME.$domain:2379,http://etcd.$NAMESPACE.svc.cluster.local:2379" \
    "--initial-advertise-peer-urls=$peer" "--initial-cluster=$initial" "--initial-cluster-state=$state" \
    --auth-token=jwt,priv-key=/token/jwt-token.pem,sign-method=RS256,ttl=10m --bcrypt-cost=4
