#!/bin/sh
# Prints a tag's section of CHANGELOG.md. Fails unless the tag matches the version in Cargo.toml.
#   packaging/release-notes.sh TAG
set -eu
# shellcheck source=packaging/names.sh
. "$(dirname "$0")/names.sh"
[ "${1:?usage: packaging/release-notes.sh TAG}" = "v$version" ] || fail "the tag is $1, but Cargo.toml has the version $version"

notes=$(awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' "$clone/CHANGELOG.md")
[ -n "$notes" ] || fail "CHANGELOG.md has no section \"## $version\""
printf '%s\n' "$notes" | sed "s|](docs/|]($homepage/blob/$1/docs/|g"
