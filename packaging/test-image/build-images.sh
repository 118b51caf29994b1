#!/usr/bin/env bash
# Builds the images of all Compose files for packaging/test-image.sh, and creates the assistant's project in WORK/assistant.
#   build-images.sh WORK PROGRAMS
set -euo pipefail
work=$1 programs=$2
export BUILDAH_ISOLATION=chroot BUILDAH_FORMAT=docker

# Usage: import_image NAME DIRECTORY_OR_TARBALL
import_image() {
    local container
    container=$(buildah from scratch)
    buildah add --quiet "$container" "$2" /
    buildah commit --quiet --rm "$container" "$1"
}

# Usage: build NAME OPTION... CONTEXT
build() { buildah build --pull-never --layers --tag "$@"; }

build_debian() {
    local debian=$HOME/.cache/kalamdb/debian-bookworm.tar
    if [ ! -f "$debian" ]; then
        debootstrap --variant=minbase bookworm "$work/debian"
        mkdir -p "${debian%/*}"
        tar --create --directory "$work/debian" --exclude './dev/*' --exclude '*.deb' --file "$work/debian.tar" .
        mv "$work/debian.tar" "$debian"
    fi
    import_image localhost/debian "$debian"
}

build_kalamdb() {
    mkdir "$work/programs" "$work/libraries"
    install --strip "$programs"/{kalamdb-server,kalam,kalam-bench} "$work/programs"
    cp LICENSE "$work/programs"
    gzip </dev/null >"$work/programs/THIRD-PARTY-LICENSES.gz"
    import_image localhost/prebuilt "$work/programs"
    build localhost/kalamdb --build-arg DEBIAN_IMAGE=localhost/debian --build-arg PROGRAMS_IMAGE=localhost/prebuilt .

    # Unlike a release, a development build can load RocksDB as a shared library.
    ldd "$programs/kalamdb-server" | awk '/\/rocksdb-/ { print $3 }' | xargs --no-run-if-empty cp --target-directory "$work/libraries"
    printf 'FROM localhost/kalamdb\nCOPY . /opt/lib\nENV LD_LIBRARY_PATH=/opt/lib\n' >"$work/libraries/Dockerfile"
    build "$(compose_value docker/run/single '.services.kalamdb.image')" "$work/libraries"
}

# Prints a JavaScript property of a directory's Compose file.
compose_value() {
    "$HOME/.cache/kalamdb/docker-compose" --project-directory "$1" config --format json | node -p "JSON.parse(fs.readFileSync(0))$2"
}

# Prints the base image of a stage of the assistant's Dockerfile.
base_of() { sed -n "s/^FROM \(.*\) AS $1\$/\1/p" "$work/assistant/deploy/Dockerfile"; }

# Debian with this machine's Node and CA certificates, and with Debian's Caddy, stands in for the official images.
build_stand_ins() {
    mkdir "$work/node" "$work/caddy"
    cp "$(node -p process.execPath)" /etc/ssl/certs/ca-certificates.crt "$work/node"
    cp --recursive --dereference "$(dirname "$(realpath "$(command -v npm)")")/.." "$work/node/npm"
    cat >"$work/node/Dockerfile" <<'END'
FROM localhost/debian
COPY . /opt/node
RUN ln -s /opt/node/node /usr/bin/node && ln -s /opt/node/npm/bin/npm-cli.js /usr/bin/npm
ENV NODE_EXTRA_CA_CERTS=/opt/node/ca-certificates.crt
END
    build "$(base_of packages)" "$work/node"
    cat >"$work/caddy/Dockerfile" <<'END'
FROM localhost/debian
RUN apt-get update && cd /tmp && apt-get download caddy && dpkg-deb --extract caddy*.deb caddy && mv caddy/usr/bin/caddy /usr/bin
ENV XDG_DATA_HOME=/data
CMD ["caddy", "run", "--config", "/etc/caddy/Caddyfile"]
END
    build "$(base_of site)" "$work/caddy"
}

build_assistant() {
    local project=$work/assistant service
    mkdir "$project"
    (cd "$project" && "$programs/kalam" init assistant)
    # The shell can be older than the clone.
    cp --recursive cli/templates/assistant/{docker-compose.yml,deploy,worker} "$project"
    printf '%s\n' DOMAIN=localhost ROOT_PASSWORD=first-password-of-root SMTP_URL=smtp://127.0.0.1:2525 MAIL_FROM=no-reply@example.com >"$project/.env"
    build_stand_ins
    for service in worker site; do
        build "assistant-$service" --file "$project/deploy/Dockerfile" --target "$(compose_value "$project" ".services.$service.build.target")" "$project"
    done
}

build_debian
build_kalamdb
build_assistant
