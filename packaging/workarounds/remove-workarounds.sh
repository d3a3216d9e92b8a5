#!/bin/sh
# Runs when lbd is removed, after its VIPs are gone. Deletes the files that setup or the chart's installer wrote for other programs
# (src/cli/workarounds). A file stays unless its first line has lbd's checksum of the rest. $1 replaces / in tests.
set -e

root=${1-}
microk8s=$root/var/snap/microk8s/current
lock=$microk8s/var/lock/no-cert-reissue

is_unedited() {
    [ -f "$1" ] && [ ! -L "$1" ] || return 1
    checksum=$(tail -n +2 "$1" | sha256sum | cut -c 1-16)
    head -n 1 "$1" | grep -q "^# Written by lbd\..* $checksum\$"
}

for file in "$root/etc/rancher/k3s/config.yaml.d/00-lbd-node-ip.yaml" "$root"/etc/systemd/network/*.network.d/lbd.conf; do
    is_unedited "$file" || continue
    rm "$file"
    rmdir "${file%/*}" 2>/dev/null || true
    echo "lbd: removed $file"
done

is_unedited "$lock" || exit 0
# After a join, MicroK8s needs the lock on both nodes, and leaves an existing one as it is. Both have a callback token from then on.
if [ -e "$microk8s/credentials/callback-token.txt" ] || [ -s "$microk8s/credentials/callback-tokens.txt" ]; then
    echo "lbd: kept $lock, because MicroK8s needs it in a cluster of several nodes"
else
    rm "$lock"
    echo "lbd: removed $lock"
fi
