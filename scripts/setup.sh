#!/usr/bin/env bash
# Installs the missing build dependencies of KalamDB. Changes nothing if they are all installed.
# Supports Debian and Ubuntu. On other systems, it prints what to install.
#   scripts/setup.sh            everything except the parts buildah, image and audit
#   scripts/setup.sh rust       the dependencies of the server and the CLI
#   scripts/setup.sh tests      the tools of the Rust tests, except PostgreSQL
#   scripts/setup.sh postgres   the PostgreSQL binaries, with which tests compare results
#   scripts/setup.sh clients    psql and the Python drivers for the listener's tests; with KALAMDB_LONG_TESTS=1 also JDBC
#   scripts/setup.sh js         the dependencies of the npm packages and their tests
#   scripts/setup.sh ui         only the tools that build kalam-link and the Admin UI
#   scripts/setup.sh docs       the tools that build the documentation site
#   scripts/setup.sh buildah    the tool that exports the build context of the container image
#   scripts/setup.sh image      the tools that test the container image
#   scripts/setup.sh audit      the tools that check the dependencies for advisories and licenses
#   scripts/setup.sh wasm       only the tools that compile kalam-link's WebAssembly; installs no system packages
set -euo pipefail
cd "$(dirname "$0")/.."

# The minimum Node version. If Node is too old, that version is installed, with the npm that it ships with.
NODE_MAJOR=26
NPM_INSTALLED=11
# The latest releases that conda-forge has built. A later one would be compiled on every new machine, for minutes each.
WASM_PACK=0.14.0
NEXTEST=0.9.132
MDBOOK=0.5.2
CARGO_DENY=0.19.0
DOCKER_COMPOSE=5.5.1
cache=$HOME/.cache/kalamdb
node_home=$cache/node
cargo_bin=${CARGO_HOME:-$HOME/.cargo}/bin
PATH=$node_home/node_modules/.bin:$cargo_bin:$PATH

part=${1:-all}
wants() { [ "$part" = all ] || [ "$part" = "$1" ]; }
wants_long_tests() { [ "${KALAMDB_LONG_TESTS:-0}" != 0 ]; }
has() { command -v "$1" >/dev/null 2>&1; }
say() { printf 'setup: %s\n' "$*" >&2; }
fail() {
    say "$*"
    exit 1
}

locked_version() { sed -n "/^name = \"$1\"\$/{n;p;}" Cargo.lock | cut -d '"' -f 2; }

# bindgen loads libclang and reads the headers that come with it.
has_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] && return 0
    compgen -G '/usr/lib/llvm-*/lib/clang/*/include/stddef.h' >/dev/null &&
        compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' >/dev/null
}

# Ubuntu uses different package names for Chromium.
on_ubuntu() { grep -qs '^ID=ubuntu' /etc/os-release; }

# Prints the commands that are not installed. Each must have the same name as its package.
missing() { for command in "$@"; do has "$command" || echo "$command"; done; }

missing_packages() {
    has c++ && has cc && has ar || echo build-essential
    # scripts/prebuilt.sh needs these.
    if has apt-get; then missing curl unzip zstd; fi
    if wants rust; then has_libclang || echo libclang-dev; fi
    # strace makes system calls fail, openssl creates certificates, and kcat is a Kafka client with mock brokers.
    if wants tests; then missing strace openssl kcat; fi
    # An SMTP server for the tests of account mail.
    if wants tests; then has aiosmtpd || echo python3-aiosmtpd; fi
    if wants tests && wants_long_tests; then
        has ip || echo iproute2
        has nft || echo nftables
    fi
    if [ "$part" = buildah ]; then missing buildah; fi
    if [ "$part" = image ]; then
        missing buildah podman crun
        for helper in netavark aardvark-dns; do [ -e "/usr/lib/podman/$helper" ] || echo "$helper"; done
        for tool in debootstrap iptables; do [ -e "/usr/sbin/$tool" ] || echo "$tool"; done
        has ip || echo iproute2
    fi
    missing python3
    if wants js || wants ui || [ "$part" = audit ]; then
        has node || echo nodejs
        has npm || echo npm
    fi
    if wants js; then
        # Some tests run in a real browser. Those of the client core also need a WebDriver.
        local browser=chromium driver=chromium-driver
        on_ubuntu && browser=chromium-browser driver=chromium-chromedriver
        has chromium || has chromium-browser || has google-chrome || echo "$browser"
        has chromedriver || echo "$driver"
    fi
    [ -e /etc/ssl/certs/ca-certificates.crt ] || echo ca-certificates
}

as_root() {
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    else
        has sudo || fail "please run as root: $*"
        sudo "$@"
    fi
}

install_packages() {
    local packages=("$@")
    has apt-get || fail "please install the equivalents of these Debian packages, then try again: ${packages[*]}"
    say "installing ${packages[*]}"
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >&2
}

# Debian and Ubuntu keep the server's binaries outside the PATH.
has_postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || has initdb; }

# By default, the package creates a database cluster and runs it as a service. The tests start their own server, so
# that default is turned off during the installation.
install_postgres() (
    has apt-get || fail "please install PostgreSQL and add its initdb and postgres to the PATH, then try again"
    settings=/etc/postgresql-common/createcluster.d/kalamdb.conf
    trap 'as_root rm -f "$settings"' EXIT
    as_root mkdir -p "$(dirname "$settings")"
    echo 'create_main_cluster = false' | as_root tee "$settings" >/dev/null
    install_packages postgresql
)

missing_client_packages() {
    # On Debian and Ubuntu, psql is a wrapper that can exist without a client, and ensurepip is a separate package.
    psql --version >/dev/null 2>&1 || echo postgresql-client
    python3 -c 'import ensurepip' 2>/dev/null || echo python3-venv
    if wants_long_tests; then
        [ -e /usr/sbin/pgbouncer ] || has pgbouncer || echo pgbouncer
        has javac || echo default-jdk-headless
        [ -e /usr/share/java/postgresql.jar ] || echo libpostgresql-jdbc-java
    fi
}

clients=server/tests/postgres-clients

# Installs a requirements file into a virtual environment, which keeps a copy of the file. The import fails if the
# environment's Python was upgraded or removed.
need_python_packages() {
    local home=$cache/$1 requirements=$clients/$2
    "$home/bin/python" -c 'import psycopg' 2>/dev/null || python3 -m venv --clear "$home"
    cmp -s "$requirements" "$home/${requirements##*/}" && return
    say "installing Python packages into $home"
    "$home/bin/pip" install --quiet --disable-pip-version-check --requirement "$requirements" >&2
    cp "$requirements" "$home"
}

# The tests connect to chromedriver through `localhost`, which containers and minimal systems may not resolve.
has_localhost() { getent hosts localhost >/dev/null; }
name_localhost() {
    say "adding localhost to /etc/hosts"
    echo '127.0.0.1 localhost' | as_root tee -a /etc/hosts >/dev/null
}

# Prints the values of a key in rust-toolchain.toml, separated by spaces.
toolchain_setting() { sed -n "s/^$1 = //p" rust-toolchain.toml | tr -d '[]",'; }

# Succeeds if the toolchain of rust-toolchain.toml is installed with all its components and targets. Reads rustup's
# files directly, because each rustup command takes a tenth of a second.
has_toolchain() {
    local channel=$1 sysroot records
    sysroot=$(rustc "+$channel" --print sysroot 2>/dev/null) || return 1
    records=$sysroot/lib/rustlib
    local component target
    for component in $(toolchain_setting components); do
        grep -q "^$component" "$records/components" 2>/dev/null || return 1
    done
    for target in $(toolchain_setting targets); do
        [ -d "$records/$target/lib" ] || return 1
    done
}

install_toolchain() {
    local channel=$1 component target wanted=()
    for component in $(toolchain_setting components); do wanted+=(--component "$component"); done
    for target in $(toolchain_setting targets); do wanted+=(--target "$target"); done
    say "installing Rust $channel"
    rustup toolchain install "$channel" --profile minimal --no-self-update "${wanted[@]}" >&2
}

# Compiling RocksDB would dominate the first build, so conda-forge's build is used if possible. .cargo/config.toml
# includes this file.
compiled_config=.cargo/compiled.toml

# The RocksDB version is the build metadata of the librocksdb-sys version: 0.19.0+11.8.1.
rocksdb_version() { locked_version librocksdb-sys | sed 's/.*+//'; }
rocksdb_home() { echo "$cache/rocksdb-$(rocksdb_version)"; }

# Succeeds if the library and all libraries that it loads are installed.
has_rocksdb() {
    local needs
    needs=$(ldd "$(rocksdb_home)/lib/librocksdb.so.$(rocksdb_version)" 2>&1) && [[ $needs != *'not found'* ]]
}

install_rocksdb() {
    has ldd && scripts/prebuilt.sh rocksdb "$(rocksdb_version)" '*default' && has_rocksdb && return
    say "no prebuilt RocksDB is available, so cargo will compile it, which takes about 50 minutes of CPU time"
    say "ROCKSDB_COMPILE=1 skips the attempt to download it"
    return 1
}

# Binaries find the library, and the newer C++ runtime next to it, through an rpath. Setting RUSTFLAGS would override
# that rpath.
choose_rocksdb() {
    local own_choice=${ROCKSDB_COMPILE:-}${ROCKSDB_LIB_DIR:-}${RUSTFLAGS+set}${CARGO_ENCODED_RUSTFLAGS+set} config
    if [ -n "$own_choice" ] || ! { has_rocksdb || install_rocksdb; }; then
        rm -f "$compiled_config"
        return
    fi
    config="[env]
ROCKSDB_LIB_DIR = \"$(rocksdb_home)/lib\"

[target.$(rustc --print host-tuple)]
rustflags = [\"-C\", \"link-arg=-Wl,-rpath,$(rocksdb_home)/lib\"]"
    [ "$config" = "$(cat "$compiled_config" 2>/dev/null)" ] || echo "$config" >"$compiled_config"
}

# The wrapper needs GNU tools, so only this script turns it on. .cargo/config.toml includes the file.
compare_sources() {
    has sha256sum || return 0
    [ -e .cargo/wrapper.toml ] || echo 'build.rustc-wrapper = "scripts/record-sources.sh"' >.cargo/wrapper.toml
    scripts/compare-sources.py "${CARGO_TARGET_DIR:-target}"
}

node_major() { node --version 2>/dev/null | sed 's/^v//; s/\..*//'; }

# Some distributions ship a Node that is too old. This installs one from the npm registry, for this project only.
install_node() {
    local arch
    case $(uname -m) in
    x86_64) arch=x64 ;;
    aarch64) arch=arm64 ;;
    *) fail "please install node $NODE_MAJOR or newer" ;;
    esac
    say "installing Node $NODE_MAJOR into $node_home"
    mkdir -p "$node_home"
    npm install --prefix "$node_home" --silent --no-fund --no-audit "node-linux-$arch@$NODE_MAJOR" "npm@$NPM_INSTALLED" >&2
    ln -sf "../node-linux-$arch/bin/node" "$node_home/node_modules/.bin/node"
}

# Compiles one binary of a crate. These tools run for seconds, so optimising them would cost more time than it saves.
compile_tool() {
    local crate=$1 version=$2 binary=$3
    shift 3
    say "compiling $binary $version, which takes a few minutes"
    CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false cargo install --debug --force \
        --version "$version" --bin "$binary" --target-dir "${CARGO_TARGET_DIR:-$cache/target}/tools" "$@" "$crate" >&2
}

# Prefers an installed tool to a prebuilt one, and a prebuilt one to compiling.
need_tool() {
    local name=$1 version=$2 prebuilt=$cache/$1-$2/bin/$1
    has "$name" && return
    if scripts/prebuilt.sh "$name" "$version" && "$prebuilt" --version >/dev/null; then
        mkdir -p "$cargo_bin"
        ln -sf "$prebuilt" "$cargo_bin/$name"
    else
        compile_tool "$name" "$version" "$name" --locked
    fi
}

# The binaries of wasm-bindgen must have exactly the same version as the library.
need_bindgen() {
    local binary=$1 version
    version=$(locked_version wasm-bindgen)
    [[ $("$binary" --version 2>/dev/null) = *" $version" ]] && return
    # The default feature is TLS for remote WebDriver servers, which compiles a large C library.
    compile_tool wasm-bindgen-cli "$version" "$binary" --no-default-features
}

need_wasm_tools() {
    need_toolchain
    need_bindgen wasm-bindgen
    need_tool wasm-pack "$WASM_PACK"
}

# node_modules keeps a copy of the lock file that it was installed from, named after the workspaces that it serves.
has_npm_packages() { cmp -s package-lock.json "node_modules/.kalamdb-lock-$1"; }

need_npm_packages() {
    local scope=$1
    shift
    has_npm_packages all || has_npm_packages "$scope" && return
    say "installing npm packages"
    npm ci --loglevel=error --no-fund --no-audit "$@" >&2
    cp package-lock.json "node_modules/.kalamdb-lock-$scope"
}

need_toolchain() {
    has rustup || fail "please install rustup (https://rustup.rs), then try again"
    local channel
    channel=$(toolchain_setting channel)
    has_toolchain "$channel" || install_toolchain "$channel"
}

if [ "$part" = wasm ]; then
    need_wasm_tools
    exit
fi

mapfile -t packages < <(missing_packages)
[ "${#packages[@]}" -eq 0 ] || install_packages "${packages[@]}"

if wants rust; then
    need_toolchain
    choose_rocksdb
fi

if wants rust || wants js || wants ui; then
    compare_sources
fi

if wants tests; then
    need_tool cargo-nextest "$NEXTEST"
fi

if wants docs; then
    need_tool mdbook "$MDBOOK"
fi

if [ "$part" = image ]; then
    # Debian 12 has only Compose 1, which cannot read the files.
    [ -x "$cache/docker-compose-$DOCKER_COMPOSE/bin/docker-compose" ] || scripts/prebuilt.sh docker-compose "$DOCKER_COMPOSE" ||
        fail "no prebuilt Docker Compose is available: install micromamba, then try again"
    ln -sf "docker-compose-$DOCKER_COMPOSE/bin/docker-compose" "$cache/docker-compose"
fi

if [ "$part" = audit ]; then
    need_toolchain
    need_tool cargo-deny "$CARGO_DENY"
fi

if wants postgres; then
    has_postgres || install_postgres
fi

if wants clients; then
    mapfile -t packages < <(missing_client_packages)
    [ "${#packages[@]}" -eq 0 ] || install_packages "${packages[@]}"
    need_python_packages python python/requirements.txt
    # The frameworks need an older SQLAlchemy.
    need_python_packages python-frameworks frameworks/requirements.txt
    if wants_long_tests; then need_python_packages python-frameworks frameworks/requirements-long.txt; fi
fi

if wants js || wants ui; then
    need_wasm_tools
    [ "$(node_major)" -ge "$NODE_MAJOR" ] || install_node
fi

if wants js; then
    has_localhost || name_localhost
    need_bindgen wasm-bindgen-test-runner
    need_npm_packages all
    if wants_long_tests; then (
        cd "$clients/frameworks"
        need_npm_packages all
    ); fi
elif wants ui; then
    need_npm_packages ui --workspace link-ts --workspace ui
fi
