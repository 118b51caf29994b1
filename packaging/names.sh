# shellcheck shell=sh disable=SC2034
# Shared by the packaging scripts: the repository path and the release metadata from Cargo.toml.
clone=$(cd "$(dirname "$0")/.." && pwd)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$clone/Cargo.toml")
homepage=$(sed -n 's/^repository = "\(.*\)"$/\1/p' "$clone/Cargo.toml")
repository=${homepage#https://*/}

fail() {
    echo "error: $*" >&2
    exit 1
}
