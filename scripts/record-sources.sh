#!/usr/bin/env bash
# Cargo's wrapper for rustc. After compiling a crate of the workspace, appends the checksums of its sources to rustc's
# dependency file, where scripts/compare-sources.py reads them.
set -euo pipefail
[[ ${CARGO_PKG_NAME:-} = kalam-* && $* = *--emit=dep-info* ]] || exec "$@"

suffix='' previous=''
for argument; do
    [ "$previous" != --out-dir ] || directory=$argument
    [[ $argument != extra-filename=* ]] || suffix=${argument#*=}
    previous=$argument
done
dependencies=$directory/$CARGO_CRATE_NAME$suffix.d
started=$(mktemp)
trap 'rm "$started"' EXIT

"$@"

mapfile -t sources < <(sed -n '/^#/d; s/\\ / /g; s/:$//p' "$dependencies")
checksums=$(sha256sum -- "${sources[@]}") || exit 0
# rustc may have read either version of a file that changed meanwhile.
for source in "${sources[@]}"; do [ "$source" -ot "$started" ] || exit 0; done
printf '# sha256:%s\n# clone:%s\n' "${checksums//$'\n'/$'\n# sha256:'}" "$(pwd -P)" >>"$dependencies"
