#!/usr/bin/env bash
# Builds the image from existing binaries, and runs the Compose files with Docker Compose on Podman. Needs root, but no
# Docker engine or registry.
#   packaging/test-image.sh DIR [TEST...]    DIR has kalamdb-server, kalam and kalam-bench; TEST is single, cluster or assistant
set -euo pipefail
programs=$(realpath "${1:?usage: packaging/test-image.sh DIR [TEST...]}")
cd "$(dirname "$0")/.."
shift
[ $# != 0 ] || set -- single cluster assistant

work=$(mktemp -d)
clean_up() {
    rm -rf "$work"
    # Podman leaves empty cgroups. The kernel keeps any that are in use.
    find /sys/fs/cgroup -depth -type d -path '*/libpod_parent*' -delete 2>/dev/null || true
}
trap clean_up EXIT
export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf

cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "overlay"
graphroot = "$work/storage"
runroot = "$work/run"
END
cat >"$CONTAINERS_CONF" <<END
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
tmp_dir = "$work/podman"
[containers]
log_driver = "k8s-file"
# Podman's own limits can exceed those of this process.
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
[network]
network_backend = "netavark"
network_config_dir = "$work/networks"
END

# The builds download packages. The containers have a private network, so they can use the ports of the Compose files.
# Their processes and mounts disappear with the namespaces.
unshare --mount packaging/test-image/build-images.sh "$work" "$programs"
unshare --mount --net --cgroup --pid --mount-proc --kill-child packaging/test-image/run-compose-files.sh "$work" "$@"
echo "image: passed"
