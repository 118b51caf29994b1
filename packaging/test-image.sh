#!/usr/bin/env bash
# Builds the image from existing binaries with buildah, and tests it without a Docker engine or a registry. Needs root.
#   packaging/test-image.sh DIR      DIR has kalamdb-server, kalam and kalam-bench
# Each container has a network namespace of its own, so the servers use the addresses and ports of the Compose files.
set -euo pipefail
programs=$(realpath "${1:?usage: packaging/test-image.sh DIR}")
cd "$(dirname "$0")/.."
export BUILDAH_ISOLATION=chroot BUILDAH_FORMAT=docker KALAMDB_CLUSTER_SECRET=a-secret-of-at-least-32-bytes-for-the-test

work=$(mktemp -d)
buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)
network=kalamdb-image-$$
hosts=(kalamdb kalamdb-1 kalamdb-2 kalamdb-3)
declare -A servers

fail() {
    echo "$*" >&2
    tail -n 20 "$work"/*.log >&2
    exit 1
}

clean_up() {
    set +e
    for namespace in "${hosts[@]/#/$network-}" "$network"; do
        ip netns pids "$namespace" | xargs --no-run-if-empty kill -KILL
        ip netns delete "$namespace"
    done 2>/dev/null
    wait
    rm -rf "$work"
}
trap clean_up EXIT

wait_for() {
    for _ in $(seq 300); do
        "$@" >/dev/null 2>&1 && return
        sleep 1
    done
    "$@" || fail "timed out: $*"
}

import_image() {
    local container
    container=$("${buildah[@]}" from scratch)
    "${buildah[@]}" add --quiet "$container" "$2" /
    "${buildah[@]}" commit --quiet --rm "$container" "localhost/$1"
}

build_image() {
    local debian=$HOME/.cache/kalamdb/debian-bookworm.tar
    if [ ! -f "$debian" ]; then
        debootstrap --variant=minbase bookworm "$work/debian"
        mkdir -p "${debian%/*}"
        tar --create --directory "$work/debian" --exclude './dev/*' --exclude '*.deb' --file "$work/debian.tar" .
        mv "$work/debian.tar" "$debian"
    fi
    import_image debian "$debian"
    mkdir "$work/programs"
    install --strip "$programs"/{kalamdb-server,kalam,kalam-bench} "$work/programs"
    cp LICENSE "$work/programs"
    gzip </dev/null >"$work/programs/THIRD-PARTY-LICENSES.gz"
    import_image prebuilt "$work/programs"
    "${buildah[@]}" build --pull-never --tag kalamdb \
        --build-arg DEBIAN_IMAGE=localhost/debian --build-arg PROGRAMS_IMAGE=localhost/prebuilt .
}

# Prints the words of a command in the image's configuration, one per line.
image_command() { "${buildah[@]}" inspect --type image --format "{{range .Docker.Config.$1}}{{println .}}{{end}}" kalamdb | sed '/^CMD$/d;/^$/d'; }

# Prints the environment of a Compose service, one variable per line. Compose substitutes variables as a shell does.
compose_environment() {
    /usr/bin/python3 - "$1" docker/run/*/docker-compose.yml <<'PYTHON' | while read -r variable; do eval "echo \"$variable\""; done
import sys, yaml
services = {name: service for path in sys.argv[2:] for name, service in yaml.safe_load(open(path))["services"].items()}
variables = services[sys.argv[1]]["environment"]
if isinstance(variables, dict):
    variables = [f"{name}={value}" for name, value in variables.items() if value is not None]
print(*(variable for variable in variables if "=" in variable), sep="\n")
PYTHON
}

create_containers() {
    ip netns add "$network"
    ip -n "$network" link add bridge up type bridge
    echo '127.0.0.1 localhost' >"$work/hosts"
    for number in "${!hosts[@]}"; do
        local host=${hosts[number]} address=10.0.0.$((number + 1))
        echo "$address $host" >>"$work/hosts"
        ip netns add "$network-$host"
        ip -n "$network" link add "$host" up master bridge type veth peer name eth0 netns "$network-$host"
        printf '%s\n' "address add $address/24 dev eth0" 'link set eth0 up' 'link set lo up' | ip -n "$network-$host" -batch -
        "${buildah[@]}" from --pull-never --name "$host" kalamdb
        # Docker fills a new volume from the image.
        cp -a "$("${buildah[@]}" mount "$host")/data" "$work/$host"
    done
}

on_host() { nsenter --net="/run/netns/$network-$1" "${@:2}"; }

# Runs a command in a container, as the image's user.
run() {
    local host=$1 options=(--cap-drop ALL --no-hosts --volume "$work/hosts:/etc/hosts:ro" --volume "$work/$1:/data") variable
    while read -r variable; do options+=(--env "$variable"); done < <(compose_environment "$host")
    # Unlike a release, a development build loads RocksDB as a shared library.
    for libraries in "$HOME"/.cache/kalamdb/rocksdb-*/lib; do
        [ ! -d "$libraries" ] || options+=(--volume "$libraries:/opt/lib:ro" --env LD_LIBRARY_PATH=/opt/lib)
    done
    on_host "$host" "${buildah[@]}" run "${options[@]}" "$host" -- "${@:2}"
}

start() {
    for host in "$@"; do
        run "$host" "${entrypoint[@]}" >>"$work/$host.log" 2>&1 &
        servers[$host]=$!
    done
    for host in "$@"; do wait_for run "$host" "${health_check[@]}"; done
}

server_process() { for pid in $(ip netns pids "$network-$1"); do grep -qsx kalamdb-server "/proc/$pid/comm" && echo "$pid"; done || true; }

stop() {
    kill -TERM "$(server_process "$1")"
    wait "${servers[$1]}" || fail "$1 did not shut down gracefully"
    ! run "$1" "${health_check[@]}" 2>/dev/null || fail "$1 is healthy without a server"
}

expect_output() { [[ $("${@:2}") = *"$1"* ]] || fail "${*:2} did not print $1"; }

test_single_node() {
    start kalamdb
    expect_output 10001 stat --format %u "/proc/$(server_process kalamdb)"
    local example
    example=$(sed -n '/^```js first$/,/^```$/{/^```/!p}' README.md)
    example=${example/the password that the server showed/$(run kalamdb cat /data/root-credential)}
    expect_output $'[]\n[ \'Hello\' ]' on_host kalamdb node --input-type=module --eval "$example"
    stop kalamdb
    start kalamdb
    expect_output Hello run kalamdb kalam -c 'SELECT body FROM messages'
    stop kalamdb
}

test_cluster() {
    start kalamdb-{1,2,3}
    run kalamdb-1 kalam -c "CREATE TABLE notes (body TEXT PRIMARY KEY); INSERT INTO notes VALUES ('first')"
    # Only the first node has this file.
    local kalam=(kalam --user root --password "$(run kalamdb-1 cat /data/root-credential)")
    stop kalamdb-1
    wait_for run kalamdb-2 "${kalam[@]}" -c "INSERT INTO notes VALUES ('second') ON CONFLICT DO NOTHING"
    start kalamdb-1
    for host in kalamdb-{1,2,3}; do
        expect_output first,second run "$host" "${kalam[@]}" -c "SELECT string_agg(body, ',' ORDER BY body) FROM notes"
    done
}

build_image
mapfile -t entrypoint < <(image_command Entrypoint)
mapfile -t health_check < <(image_command Healthcheck.Test)
create_containers
test_single_node
test_cluster
echo "image: passed"
