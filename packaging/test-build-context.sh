#!/usr/bin/env bash
# Runs the set-up of the Dockerfile's first stage in a copy of the build context, and checks that the context has the
# sources of all stages. Compiles nothing, and needs no base image.
set -euo pipefail
# shellcheck source=packaging/names.sh
. "$(dirname "$0")/names.sh"
cd "$clone"

# On a busy disk, writing and deleting the npm packages takes minutes.
available=$(findmnt --noheadings --bytes --output AVAIL --options noro,nonoexec /dev/shm | tail -n 1) || true
[ "${available:-0}" -lt 2000000000 ] || export TMPDIR=/dev/shm
work=$(mktemp -d)
buildah=(buildah --log-level error --root "$work/storage" --runroot "$work/run" --storage-driver vfs)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT

# buildah applies .dockerignore, as in a real build.
printf 'FROM scratch\nCOPY . /\n' >"$work/Dockerfile"
"${buildah[@]}" build --quiet --file "$work/Dockerfile" --output "type=local,dest=$work/context" . >/dev/null

# A pattern for generated files, such as `**/data`, must not exclude a source. A symbolic link needs its target.
mapfile -t included < <(sed -n 's/^!//p' .dockerignore)
git ls-files -z -- "${included[@]}" | while IFS= read -r -d '' file; do
    [ ! -e "$file" ] || [ -e "$work/context/$file" ] || fail "the build context lacks $file"
done

cd "$work/context"
# The set-up changes the times of files in the target directory.
export CARGO_TARGET_DIR=$work/target
unset MAKEFLAGS
make --no-print-directory setup-ui
# These commands fail if a prerequisite of the first stage, or a crate of the workspace, is missing.
make --dry-run ui >/dev/null
cargo metadata --locked --no-deps --format-version 1 >/dev/null
echo "build context: passed"
