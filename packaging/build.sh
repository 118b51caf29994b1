#!/bin/sh
# Builds the release binaries and copies them into a directory with their licenses.
#   packaging/build.sh DIR
set -eu
mkdir -p "${1:?usage: packaging/build.sh DIR}"
programs=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
for embedded in ui/dist/index.html.gz cli/dist/kalam-link.tgz; do
    [ -f "$embedded" ] || { echo "$embedded is not built: run make ui" >&2 && exit 1; }
done

# Link RocksDB statically. Setting RUSTFLAGS, even to nothing, overrides any library path that scripts/setup.sh set.
export ROCKSDB_COMPILE=1 RUSTFLAGS="${RUSTFLAGS:-}" CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}"
module=libkalam_python.so
if [ "$(uname -s)" = Darwin ]; then
    module=libkalam_python.dylib
    export MACOSX_DEPLOYMENT_TARGET=12.0
fi
# RocksDB chooses its CRC32C at compile time. Only C++ gets the flag, so the clients still run on any x86-64 CPU.
if [ "$(uname -m)" = x86_64 ]; then
    export CXXFLAGS="${CXXFLAGS:-} -msse4.2"
fi
cargo build --locked --profile dist --package kalam-server
# The shell embeds the Python package's native module, which `kalam dev` installs.
cargo build --locked --profile dist --package kalam-python
KALAM_PYTHON_MODULE=$(cd "$CARGO_TARGET_DIR/dist" && pwd)/$module cargo build --locked --profile dist-shell --package kalam-cli
cp "$CARGO_TARGET_DIR/dist/kalamdb-server" "$CARGO_TARGET_DIR/dist-shell/kalam" LICENSE "$programs"
# The benchmark runs on Linux only.
if [ "$(uname -s)" = Linux ]; then
    cargo build --locked --profile dist-shell --package kalam-bench
    cp "$CARGO_TARGET_DIR/dist-shell/kalam-bench" "$programs"
fi

crates=$(cargo tree --locked --package kalam-server --package kalam-cli --package kalam-bench --package kalam-python \
    --edges normal,no-proc-macro --prefix none --format '{p} {l}')
echo "$crates" | grep -v -e '^kalam-' -e '(\*)$' -e '^$' | sort -u | while read -r name version licence; do
    printf '\n==== %s %s: %s\n\n' "$name" "$version" "$licence"
    find "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}" -maxdepth 4 -type f \
        \( -iname 'licen[cs]e*' -o -iname 'notice*' \) -exec cat {} +
done | gzip -9n >"$programs/THIRD-PARTY-LICENSES.gz"

cat ui/dist/assets/licenses.txt.gz >>"$programs/THIRD-PARTY-LICENSES.gz"
