#!/usr/bin/env bash
# Installs the missing build dependencies of KalamDB. Changes nothing if they are all installed.
# Supports Debian and Ubuntu. On other systems, it prints what to install.
#   scripts/setup.sh            everything
#   scripts/setup.sh rust       the dependencies of the server and its tests, except PostgreSQL
#   scripts/setup.sh postgres   the PostgreSQL binaries, with which a test compares row-level security
#   scripts/setup.sh clients    psql and the Python drivers for the listener's tests; with KALAMDB_LONG_TESTS=1 also JDBC
#   scripts/setup.sh js         the dependencies of the npm packages and their tests
#   scripts/setup.sh ui         the same without a browser, which is enough to build the Admin UI
#   scripts/setup.sh wasm       only the tools that compile kalam-link's WebAssembly; installs no system packages
set -euo pipefail
cd "$(dirname "$0")/.."

# The minimum Node version, and the versions that are installed if Node is missing or too old.
NODE_MAJOR=20
NODE_INSTALLED=22
NPM_INSTALLED=10
WASM_PACK=0.14.0
node_home=$HOME/.cache/kalamdb/node
PATH=$node_home/node_modules/.bin:$PATH

part=${1:-all}
wants() { [ "$part" = all ] || [ "$part" = "$1" ]; }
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

missing_packages() {
    has c++ && has cc && has ar || echo build-essential
    if wants rust; then
        has_libclang || echo libclang-dev
        # The durability tests use strace to make system calls fail.
        has strace || echo strace
        # The TLS tests create their certificates with openssl, and the runbooks use curl.
        has openssl || echo openssl
        has curl || echo curl
        # The connector tests use kcat as a Kafka client, and its mock cluster as the brokers.
        has kcat || echo kcat
    fi
    if wants js || wants ui; then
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
    has apt-get || fail "please install a C++ compiler, libclang, node 20 and npm, then try again"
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
    if [ -n "${KALAMDB_LONG_TESTS:-}" ]; then
        has javac || echo default-jdk-headless
        [ -e /usr/share/java/postgresql.jar ] || echo libpostgresql-jdbc-java
    fi
}

python_home=$HOME/.cache/kalamdb/python
python_requirements=server/tests/postgres-clients/python/requirements.txt

# The virtual environment keeps a copy of the requirements that it was installed from. The import fails if the
# environment's Python was upgraded or removed.
has_python_packages() {
    cmp -s "$python_requirements" "$python_home/requirements.txt" &&
        "$python_home/bin/python" -c 'import psycopg' 2>/dev/null
}

install_python_packages() {
    say "installing Python packages into $python_home"
    python3 -m venv --clear "$python_home"
    "$python_home/bin/pip" install --quiet --disable-pip-version-check --requirement "$python_requirements" >&2
    cp "$python_requirements" "$python_home/requirements.txt"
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
rocksdb_home() { echo "$HOME/.cache/kalamdb/rocksdb-$(rocksdb_version)"; }

# Succeeds if the library and all libraries that it loads are installed.
has_rocksdb() {
    local needs
    needs=$(ldd "$(rocksdb_home)/lib/librocksdb.so.$(rocksdb_version)" 2>&1) && [[ $needs != *'not found'* ]]
}

install_rocksdb() {
    has micromamba && has ldd || return 1
    say "installing RocksDB $(rocksdb_version) into $(rocksdb_home)"
    rm -rf "$(rocksdb_home)"
    micromamba create --quiet --yes --prefix "$(rocksdb_home)" --override-channels --channel conda-forge \
        "rocksdb=$(rocksdb_version)=*default" >&2 && has_rocksdb && return
    say "no prebuilt RocksDB is available, so cargo will compile it (ROCKSDB_COMPILE=1 skips this attempt)"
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

node_major() { node --version 2>/dev/null | sed 's/^v//; s/\..*//'; }

# Some distributions ship a Node that is too old. This installs one from the npm registry, for this project only.
install_node() {
    local arch
    case $(uname -m) in
    x86_64) arch=x64 ;;
    aarch64) arch=arm64 ;;
    *) fail "please install node $NODE_MAJOR or newer" ;;
    esac
    say "installing Node $NODE_INSTALLED into $node_home"
    mkdir -p "$node_home"
    npm install --prefix "$node_home" --silent --no-fund --no-audit "node-linux-$arch@$NODE_INSTALLED" "npm@$NPM_INSTALLED" >&2
    ln -sf "../node-linux-$arch/bin/node" "$node_home/node_modules/.bin/node"
}

# wasm-bindgen generates the JavaScript bindings. The CLI must have exactly the same version as the library.
bindgen_version() { locked_version wasm-bindgen; }
has_bindgen() { [ "$(wasm-bindgen --version 2>/dev/null)" = "wasm-bindgen $(bindgen_version)" ]; }
install_bindgen() {
    say "installing wasm-bindgen $(bindgen_version)"
    cargo install --quiet --version "$(bindgen_version)" --target-dir "${CARGO_TARGET_DIR:-target}/tools" wasm-bindgen-cli >&2
}

# Prefers conda-forge's build to compiling wasm-pack.
install_wasm_pack() {
    local home=$HOME/.cache/kalamdb/wasm-pack bin=${CARGO_HOME:-$HOME/.cargo}/bin
    say "installing wasm-pack $WASM_PACK"
    if has micromamba && micromamba create --quiet --yes --prefix "$home" --override-channels --channel conda-forge "wasm-pack=$WASM_PACK" >&2; then
        mkdir -p "$bin"
        ln -sf "$home/bin/wasm-pack" "$bin/wasm-pack"
    else
        cargo install --quiet --debug --version "$WASM_PACK" --target-dir "${CARGO_TARGET_DIR:-target}/tools" wasm-pack >&2
    fi
}

# node_modules keeps a copy of the lock file that it was installed from.
has_npm_packages() { cmp -s package-lock.json node_modules/.kalamdb-lock; }

install_npm_packages() {
    say "installing npm packages"
    npm ci --loglevel=error --no-fund --no-audit >&2
    cp package-lock.json node_modules/.kalamdb-lock
}

need_toolchain() {
    has rustup || fail "please install rustup (https://rustup.rs), then try again"
    local channel
    channel=$(toolchain_setting channel)
    has_toolchain "$channel" || install_toolchain "$channel"
}

if [ "$part" = wasm ]; then
    need_toolchain
    has_bindgen || install_bindgen
    exit
fi

mapfile -t packages < <(missing_packages)
[ "${#packages[@]}" -eq 0 ] || install_packages "${packages[@]}"

if wants rust; then
    need_toolchain
    choose_rocksdb
fi

if wants postgres; then
    has_postgres || install_postgres
fi

if wants clients; then
    mapfile -t packages < <(missing_client_packages)
    if [ "${#packages[@]}" -gt 0 ]; then
        has apt-get || fail "please install the equivalents of these Debian packages, then try again: ${packages[*]}"
        install_packages "${packages[@]}"
    fi
    has_python_packages || install_python_packages
fi

if wants js; then
    has_localhost || name_localhost
fi

if wants js || wants ui; then
    need_toolchain
    [ "$(node_major)" -ge "$NODE_MAJOR" ] || install_node
    has_npm_packages || install_npm_packages
    has_bindgen || install_bindgen
    has wasm-pack || install_wasm_pack
fi
