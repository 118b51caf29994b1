#!/usr/bin/env bash
# Runs a cluster of three nodes on loopback until it is interrupted. `make cluster` calls it.
#   scripts/cluster.sh SERVER_BINARY DIRECTORY
set -euo pipefail
usage="usage: scripts/cluster.sh SERVER_BINARY DIRECTORY"
server=${1:?$usage}
directory=${2:?$usage}
NODES=(1 2 3)

(
    umask 077
    mkdir -p "$directory"
    [ -s "$directory/secret" ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$directory/secret"
)
KALAMDB_CLUSTER_SECRET=$(cat "$directory/secret")
export KALAMDB_CLUSTER_SECRET KALAMDB_CLUSTER_PEERS=127.0.0.1:9181,127.0.0.1:9182,127.0.0.1:9183

stop() {
    # A node that was killed is no longer a job, so its process id is not signalled.
    for pid in $(jobs -pr); do
        kill "$pid" 2>/dev/null || true
    done
    wait
}
trap stop EXIT
trap 'exit 0' INT TERM HUP

# Each node gets its own process group. Otherwise Ctrl-C and `stop` would both signal it, and a second signal skips the
# graceful shutdown.
set -m
pids=()
for node in "${NODES[@]}"; do
    : >"$directory/node$node.log"
    KALAMDB_CLUSTER_ADDRESS=127.0.0.1:918$node "$server" --host 127.0.0.1 --port "808$node" \
        --data-dir "$directory/node$node" </dev/null >>"$directory/node$node.log" 2>&1 &
    pids[node]=$!
done
set +m

echo "Starting three nodes. Their data and logs are in $directory."
while [ "$(cat "$directory"/node[123].log | grep -c ' is ready at ')" -lt "${#NODES[@]}" ]; do
    for node in "${NODES[@]}"; do
        if ! kill -0 "${pids[node]}" 2>/dev/null; then
            echo "Node $node has exited:" >&2
            tail -n 5 "$directory/node$node.log" >&2
            exit 1
        fi
    done
    sleep 0.2
done

for node in "${NODES[@]}"; do
    echo "  http://127.0.0.1:808$node  (process ${pids[node]})"
done
echo "The Admin UI is at /ui on each node. The initial password of root is in $directory/node1/root-credential."
echo "Run 'make shell ARGS=\"--port 8081\"' for a SQL shell. Kill a process to see a failover. Press Ctrl-C to stop."
wait
