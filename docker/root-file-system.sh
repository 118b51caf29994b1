#!/bin/sh
# Builds the image's base file system from Debian packages: the shared libraries that the binaries need, CA certificates,
# BusyBox for the health check and for `docker exec`, and a service account.
#   docker/root-file-system.sh DIR
set -eu
root=${1:?usage: docker/root-file-system.sh DIR}
ACCOUNT=10001

apt-get update
apt-get install -y --no-install-recommends ca-certificates
cd "$(mktemp -d)"
chown _apt .
apt-get download busybox gcc-12-base libc6 libgcc-s1 libstdc++6

# Image scanners read the package versions from status.d.
mkdir -p "$root/var/lib/dpkg/status.d"
for package in *.deb; do
    dpkg-deb --extract "$package" "$root"
    dpkg-deb --field "$package" >"$root/var/lib/dpkg/status.d/${package%%_*}"
done

cd "$root"
rm -r usr/lib/*/gconv
find usr/share -type f ! -name copyright -delete
find usr/share -type d -empty -delete
for command in $(bin/busybox --list); do
    [ -e "bin/$command" ] || ln -s busybox "bin/$command"
done

install -D -m 644 /etc/ssl/certs/ca-certificates.crt etc/ssl/certs/ca-certificates.crt
install -m 644 /etc/os-release etc/os-release
printf 'root:x:0:0::/:/bin/sh\nkalamdb:x:%s:%s::/data:/bin/sh\n' $ACCOUNT $ACCOUNT >etc/passwd
printf 'root:x:0:\nkalamdb:x:%s:\n' $ACCOUNT >etc/group
install -d -m 1777 tmp
# A new volume inherits its owner and mode from its mount point. /mnt is for any further volume.
install -d -m 700 -o $ACCOUNT -g $ACCOUNT data backups mnt
