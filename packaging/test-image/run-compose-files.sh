#!/usr/bin/env bash
# Starts Podman's Docker API in the private namespaces of packaging/test-image.sh, and runs the tests of the Compose files.
#   run-compose-files.sh WORK TEST...
set -Eeuo pipefail
work=$1 clone=$PWD
shift
export DOCKER_HOST=unix://$work/socket DOCKER_CONFIG=$work/docker no_proxy='*'
unset "${!KALAM@}" "${!COMPOSE_@}" "${!MODEL@}" "${!OPENAI_@}"

start_podman() {
    ip link set lo up
    # Containers resolve only each other's names.
    mount --bind /dev/null /etc/resolv.conf
    mount -t tmpfs run /run
    mount -t tmpfs shm /dev/shm
    # crun rejects a mix of both cgroup versions.
    if [ -d /sys/fs/cgroup/memory ]; then
        umount --recursive /sys/fs/cgroup
        mount -t tmpfs cgroup /sys/fs/cgroup
        for controller in cpu cpuacct cpuset memory devices freezer blkio pids; do
            mount --mkdir -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/$controller"
        done
    fi
    podman system service --time 0 "$DOCKER_HOST" 2>"$work/podman.log" &
    # Podman leaves the schedule of health checks to systemd.
    while sleep 2; do podman ps --quiet | xargs --no-run-if-empty -n 1 podman healthcheck run || true; done >/dev/null 2>&1 &
    eventually test -S "$work/socket"
}

# Unlike Docker, Podman 4.3 kills a container immediately unless the request has a timeout. It also loses the exit status of
# `run`, so the tests check the effect of each such command.
docker() {
    [ "$1" = compose ]
    local timeout=()
    case $2 in up | stop | down) timeout=(--timeout 60) ;; esac
    "$HOME/.cache/kalamdb/docker-compose" --ansi never "$2" "${timeout[@]}" "${@:3}" </dev/null
}

eventually() {
    local deadline=$((SECONDS + 600))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || return 1
        sleep 1
    done
}

report_failure() {
    echo "failed at $1: $2" >&2
    [ "$BASH_SUBSHELL" != 0 ] || docker compose logs --tail 20 >&2
}
trap 'report_failure "${BASH_SOURCE[0]}:$LINENO" "$BASH_COMMAND"' ERR

# shellcheck source=cli/tests/runbooks/containers.sh
source cli/tests/runbooks/containers.sh
start_podman
for test in "$@"; do
    echo "# $test"
    "test_$test"
    docker compose down --volumes
    unset "${!KALAM@}"
done
[ $# != 3 ] || check_every_section_was_followed
