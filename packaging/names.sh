# shellcheck shell=sh disable=SC2034
# For the scripts beside it: where the clone is, and what Cargo.toml says of a release.
clone=$(cd "$(dirname "$0")/.." && pwd)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$clone/Cargo.toml")
homepage=$(sed -n 's/^repository = "\(.*\)"$/\1/p' "$clone/Cargo.toml")
repository=${homepage#https://github.com/}

fail() {
    echo "error: $*" >&2
    exit 1
}
