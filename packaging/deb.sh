#!/bin/sh
# Packages the output of build.sh as a Debian package for the current architecture.
#   packaging/deb.sh BINARIES DIR
set -eu
umask 022
# shellcheck source=packaging/names.sh
. "$(dirname "$0")/names.sh"
mkdir -p "${2:?usage: packaging/deb.sh BINARIES DIR}"
programs=$1
files=$clone/packaging/deb
architecture=$(dpkg --print-architecture)
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

install -D -m 755 -t "$tree/usr/bin" "$programs/kalamdb-server" "$programs/kalam" "$programs/kalam-bench"
install -D -m 755 -t "$tree/DEBIAN" "$files/postinst" "$files/prerm" "$files/postrm"
install -D -m 644 -t "$tree/lib/systemd/system" "$files/kalamdb.service"
install -D -m 644 -t "$tree/etc/kalamdb" "$files/server.toml"
install -D -m 644 -t "$tree/usr/share/doc/kalamdb" "$programs/THIRD-PARTY-LICENSES.gz"
install -m 644 "$programs/LICENSE" "$tree/usr/share/doc/kalamdb/copyright"
mkdir -p "$tree/usr/share/man/man1" "$tree/usr/share/bash-completion/completions"
"$programs/kalam" man >"$tree/usr/share/man/man1/kalam.1"
gzip -9n "$tree/usr/share/man/man1/kalam.1"
"$programs/kalam" completions bash >"$tree/usr/share/bash-completion/completions/kalam"

echo /etc/kalamdb/server.toml >"$tree/DEBIAN/conffiles"
# Debian marks pre-releases with a tilde: 1.0.0~rc.1 sorts before 1.0.0.
cat >"$tree/DEBIAN/control" <<END
Package: kalamdb
Version: $(echo "$version" | tr - '~')
Architecture: $architecture
Maintainer: KalamDB <${repository%/*}@users.noreply.github.com>
Installed-Size: $(du -sk "$tree" | cut -f 1)
Depends: libc6 (>= 2.36), libgcc-s1, libstdc++6 (>= 12), adduser, ca-certificates, init-system-helpers
Section: database
Priority: optional
Homepage: $homepage
Description: SQL database with live queries and per-user data isolation
 Contains the server, which runs as a systemd service, and the kalam shell.
END
dpkg-deb --build --root-owner-group -Zxz "$tree" "$2/kalamdb_$architecture.deb"
