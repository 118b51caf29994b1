#!/usr/bin/env bash
# Installs conda-forge's build of a program into ~/.cache/kalamdb/NAME-VERSION, or fails if there is none.
#   scripts/prebuilt.sh NAME VERSION [BUILD]
# Downloads the packages that prebuilt.lock pins. On a platform without pinned packages, it uses micromamba if that is
# installed, and BUILD selects a variant of the package.
set -euo pipefail

program=$1-$2
prefix=$HOME/.cache/kalamdb/$program
channel=${KALAMDB_CONDA_FORGE_URL:-https://conda.anaconda.org/conda-forge}
platform=$(uname -sm | sed 's/Linux /linux-/; s/x86_64/64/')

if ! packages=$(grep "^$program $platform/" "$(dirname "$0")/prebuilt.lock"); then
    command -v micromamba >/dev/null
    echo "setup: installing $program with micromamba" >&2
    rm -rf "$prefix"
    exec micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$1=$2=${3:-*}" >&2
fi

echo "setup: downloading $program into $prefix" >&2
mkdir -p "$(dirname "$prefix")"
staging=$(mktemp -d "$prefix.XXXXXX")
trap 'rm -rf "$staging"' EXIT
mkdir "$staging/files"
while read -r _ package checksum; do
    curl --fail --silent --show-error --location --retry 2 --connect-timeout 20 --output "$staging/package" "$channel/$package"
    if [ "$(sha256sum <"$staging/package")" != "$checksum  -" ]; then
        echo "setup: $package does not match its pinned checksum" >&2
        exit 1
    fi
    # A .conda file is a ZIP archive with one tarball of files and one of metadata.
    unzip -p "$staging/package" 'pkg-*.tar.zst' | tar --extract --zstd --no-same-owner --directory "$staging/files"
done <<<"$packages"
rm -rf "$prefix"
mv "$staging/files" "$prefix"
