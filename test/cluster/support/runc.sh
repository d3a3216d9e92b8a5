#!/bin/sh
# A node's /usr/local/sbin/runc, which containerd finds before the real one.
#
# A privileged container gets a writable /proc and /sys, and most of those belong to the machine. This script gives every container
# the node's view instead (node-init.sh). That stops accidents, not a pod that mounts them again.
set -eu

# As a createContainer hook: in the container's namespaces and its root directory, before pivot_root.
if [ "$1" = confine ]; then
  # Where runc makes /proc/sys read-only, the node's writable /proc/sys/net must not show through.
  grep -q '"readonlyPaths":\[[^]]*"/proc/sys"' "$2/config.json" || mount --rbind /proc/sys proc/sys
  for name in sysrq-trigger acpi bus fs irq mtrr; do
    [ ! -e "/proc/$name" ] || mount --bind "/proc/$name" "proc/$name"
  done
  exec mount -o remount,bind,ro "$PWD/sys"
fi

previous=
for argument; do
  if [ "$previous" = --bundle ]; then
    hook='{"path":"'$0'","args":["runc","confine","'$argument'"],"env":["PATH=/usr/bin"]}'
    sed -i '1s|^{|{"hooks":{"createContainer":['"$hook"']},|' "$argument/config.json"
  fi
  previous=$argument
done
exec /usr/sbin/runc "$@"
