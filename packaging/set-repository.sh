#!/bin/sh
# Changes `repository` in Cargo.toml, and in the standalone files that repeat it.
#   packaging/set-repository.sh OWNER/NAME
set -eu
# shellcheck source=packaging/names.sh
. "$(dirname "$0")/names.sh"
new=${1:?usage: packaging/set-repository.sh OWNER/NAME}
echo "$new" | grep -Eqx '[A-Za-z0-9-]+/[A-Za-z0-9._-]+' || fail "$new is not OWNER/NAME"

cd "$clone"
export OLD="$repository" NEW="$new"
# Image names must be lowercase.
git grep -ilF -e "github.com/$OLD" -e "ghcr.io/$OLD" | while read -r file; do
    perl -pi -e 's{github\.com/\Q$ENV{OLD}\E}{github.com/$ENV{NEW}}g; s{ghcr\.io/\Q$ENV{OLD}\E}{ghcr.io/\L$ENV{NEW}}gi' "$file"
done
