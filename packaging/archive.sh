#!/bin/sh
# Packs the folder of build.sh into the archive that install.sh takes.
#   packaging/archive.sh PROGRAMS PLATFORM FOLDER      PLATFORM: linux-x86_64, linux-arm64, macos-x86_64, macos-arm64
set -eu
mkdir -p "${3:?usage: packaging/archive.sh PROGRAMS PLATFORM FOLDER}"
case $2 in
linux-*) bench=kalam-bench ;;
*) bench= ;;
esac
# The name has no version, so that the newest one has a fixed address. The variable keeps attributes of macOS out.
COPYFILE_DISABLE=1 tar -czf "$3/kalamdb-$2.tar.gz" -C "$1" kalamdb-server kalam ${bench:+"$bench"} LICENSE THIRD-PARTY-LICENSES.gz
