#!/bin/sh
# Packages the output of build.sh as the archive that install.sh downloads.
#   packaging/archive.sh BINARIES PLATFORM DIR      PLATFORM: linux-x86_64, linux-arm64, macos-x86_64, macos-arm64
set -eu
mkdir -p "${3:?usage: packaging/archive.sh BINARIES PLATFORM DIR}"
case $2 in
linux-*) bench=kalam-bench ;;
*) bench= ;;
esac
# The file name has no version, so that the latest release has a stable URL. The variable excludes macOS attributes.
COPYFILE_DISABLE=1 tar -czf "$3/kalamdb-$2.tar.gz" -C "$1" kalamdb-server kalam ${bench:+"$bench"} LICENSE THIRD-PARTY-LICENSES.gz
