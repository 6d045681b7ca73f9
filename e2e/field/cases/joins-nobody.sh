# "existing" where there is no cluster yet.
. "$LIB"
start --name=a --initial-cluster-state=existing --initial-advertise-peer-urls=http://127.0.0.1:2380 \
  --initial-cluster=a=http://127.0.0.1:2380,b=http://127.0.0.1:12380
# rusd asks its peers for 15 s, as COMPAT.md says, and must then end as etcd does.
ended 30
