#!/bin/sh
# Compiles the server and the shell as they are given to others, and puts them into a folder with their licences.
#   packaging/build.sh FOLDER
set -eu
mkdir -p "${1:?usage: packaging/build.sh FOLDER}"
programs=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
[ -f ui/dist/index.html.gz ] || { echo "the Admin UI is not built: run make ui" >&2 && exit 1; }

# RocksDB goes inside. RUSTFLAGS, even empty, replaces the path to the library that scripts/setup.sh may have found.
export ROCKSDB_COMPILE=1 RUSTFLAGS="${RUSTFLAGS:-}" CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}"
if [ "$(uname -s)" = Darwin ]; then
    # A plain fsync of macOS leaves the bytes in the cache of the drive.
    export CXXFLAGS="${CXXFLAGS:-} -DHAVE_FULLFSYNC" MACOSX_DEPLOYMENT_TARGET=12.0
fi
cargo build --locked --profile dist --package kalam-server
cargo build --locked --profile dist-shell --package kalam-cli
cp "$CARGO_TARGET_DIR/dist/kalamdb-server" "$CARGO_TARGET_DIR/dist-shell/kalam" LICENSE "$programs"
# The benchmark runs on Linux only.
if [ "$(uname -s)" = Linux ]; then
    cargo build --locked --profile dist-shell --package kalam-bench
    cp "$CARGO_TARGET_DIR/dist-shell/kalam-bench" "$programs"
fi

crates=$(cargo tree --locked --package kalam-server --package kalam-cli --package kalam-bench \
    --edges normal,no-proc-macro --prefix none --format '{p} {l}')
echo "$crates" | grep -v -e '^kalam-' -e '(\*)$' -e '^$' | sort -u | while read -r name version licence; do
    printf '\n==== %s %s: %s\n\n' "$name" "$version" "$licence"
    find "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}" -maxdepth 4 -type f \
        \( -iname 'licen[cs]e*' -o -iname 'notice*' \) -exec cat {} +
done | gzip -9n >"$programs/THIRD-PARTY-LICENSES.gz"

cat ui/dist/assets/licenses.txt.gz >>"$programs/THIRD-PARTY-LICENSES.gz"
