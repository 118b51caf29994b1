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
# The placeholders have the reserved domain .invalid, which never resolves. Image names must be lowercase.
git grep -ilE "(github|ghcr)\.(com|io|invalid)/$OLD" | while read -r file; do
    perl -pi -e 's{github\.(?:com|invalid)/\Q$ENV{OLD}\E}{github.com/$ENV{NEW}}g; s{ghcr\.(?:io|invalid)/\Q$ENV{OLD}\E}{ghcr.io/\L$ENV{NEW}}gi' "$file"
done
