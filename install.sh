#!/bin/sh
# Installs kalamdb-server, kalam and (on Linux) kalam-bench for the current user, after verifying the checksum.
#
#   KALAMDB_VERSION        the version to install, such as 0.1.0; default: the latest
#   KALAMDB_INSTALL_DIR    default: ~/.local/bin
#   KALAMDB_RELEASES_URL   a mirror of the release page
set -eu

RELEASES=${KALAMDB_RELEASES_URL:-https://github.invalid/owner/kalamdb/releases}
PROGRAMS='kalamdb-server kalam'
OTHER_WAYS='use the Docker image, or build from a clone'

has() { command -v "$1" >/dev/null 2>&1; }

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

platform() {
    case $(uname -s) in
    Linux) system=linux ;;
    Darwin) system=macos ;;
    *) fail "no prebuilt binaries for the operating system $(uname -s): $OTHER_WAYS" ;;
    esac
    case $(uname -m) in
    x86_64 | amd64) processor=x86_64 ;;
    aarch64 | arm64) processor=arm64 ;;
    *) fail "no prebuilt binaries for the architecture $(uname -m); only x86-64 and arm64 are supported" ;;
    esac
    # Under Rosetta, uname reports the emulated architecture.
    if [ $system = macos ] && [ "$(sysctl -n hw.optional.arm64 2>/dev/null)" = 1 ]; then
        processor=arm64
    fi
    echo "$system-$processor"
}

# Downloads a release file into the current directory.
download() {
    case ${KALAMDB_VERSION:-latest} in
    latest) url=${RELEASES%/}/latest/download/$1 ;;
    *) url=${RELEASES%/}/download/v${KALAMDB_VERSION#v}/$1 ;;
    esac
    if has curl; then
        curl --fail --silent --show-error --location --retry 2 --output "$1" "$url"
    elif has wget; then
        wget -q -O "$1" "$url"
    else
        fail "curl or wget is required"
    fi || fail "cannot download $url"
}

check_sum() {
    expected=$(awk -v name="$1" '{ sub(/\r$/, "") } $2 == name || $2 == "*" name { print $1 }' SHA256SUMS)
    [ -n "$expected" ] || fail "SHA256SUMS has no checksum for $1; nothing was installed"
    if has sha256sum; then
        found=$(sha256sum "$1")
    elif has shasum; then
        found=$(shasum -a 256 "$1")
    else
        fail "sha256sum or shasum is required"
    fi
    [ "${found%% *}" = "$expected" ] || fail "the checksum of $1 is ${found%% *}, not $expected; nothing was installed"
}

main() {
    [ $# -eq 0 ] || fail "this script takes no arguments: set KALAMDB_VERSION or KALAMDB_INSTALL_DIR"
    archive=kalamdb-$(platform).tar.gz
    folder=${KALAMDB_INSTALL_DIR:-$HOME/.local/bin}
    { mkdir -p "$folder" && [ -w "$folder" ]; } || fail "cannot write to $folder: set KALAMDB_INSTALL_DIR"
    folder=$(CDPATH='' cd "$folder" && pwd)

    # Unpack inside the install directory, so that a rename replaces each binary atomically, even while it is running.
    unpacked=$(mktemp -d "$folder/.kalamdb.XXXXXX")
    trap 'cd / && rm -rf "$unpacked"' EXIT
    trap 'exit 130' HUP INT TERM
    cd "$unpacked"

    download SHA256SUMS
    download "$archive"
    check_sum "$archive"
    tar -xzof "$archive"
    # Only Linux archives contain the benchmark.
    [ ! -f kalam-bench ] || PROGRAMS="kalam-bench $PROGRAMS"
    for program in $PROGRAMS; do
        version=$("./$program" --version) ||
            fail "$program does not run here; it needs glibc 2.36 or macOS 12: $OTHER_WAYS"
    done
    for program in $PROGRAMS; do
        mv -f "$program" "$folder/"
    done

    printf 'KalamDB %s is in %s. Start kalamdb-server, then kalam in another terminal.\n' "${version##* }" "$folder"
    case :$PATH: in
    *:"$folder":*) ;;
    *) printf '%s\n' "That directory is not on your PATH: export PATH=\"$folder:\$PATH\"" ;;
    esac
}

# This call comes last, so that a truncated download of this script does nothing.
main "$@"
