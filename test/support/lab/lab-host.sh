#!/bin/sh
# PID 1 of a host of a lab: `sh lab-host.sh NAME`, in namespaces of its own (see lab-init.sh).
#
# /etc, /run/lbd and /var/lib/lbd belong to this host alone. They are kept in the lab, so a host that is powered off and on
# again finds its files unchanged. /proc and /sys show only this host, so its sysctls are separate, too.
set -eu
name=$1
files=/run/lab/hosts/$name
read -r pid _ </run/lab/proc/self/stat

if [ ! -d "$files" ]; then
  mkdir -p "$files/home" "$files/state"
  cp -a /run/lab/etc "$files/etc"
  rm -f "$files/etc/hostname" "$files/etc/resolv.conf" "$files/etc/machine-id"
  echo "$name" >"$files/etc/hostname"
  : >"$files/etc/resolv.conf"
fi
# What is in /run does not survive a boot.
rm -rf "$files/run"
mkdir "$files/run"

mount --bind "$files/etc" /etc
mount --bind "$files/run" /run/lbd
mount --bind "$files/state" /var/lib/lbd
mount -t proc proc /proc
mount -t sysfs sysfs /sys
# Only the machine's own root may write to /proc/sys/kernel/hostname.
hostname "$name"
ip link set lo up

echo "up $name $pid"
exec sleep infinity
