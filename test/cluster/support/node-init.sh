#!/bin/bash
# PID 1 of a node, in new mount, PID, UTS, IPC and time namespaces of a lab's host: node-init.sh DISK ROOT CGROUP...
#
# Mounts DISK, which outlasts a reboot, over the shared file system ROOT, prints its real pid, and becomes systemd. Of the
# machine's kernel, the node can change only what belongs to its namespaces and its cgroups.
set -euo pipefail
disk=$1 root=$2
shift 2
if (($# > 0)); then
  for cgroup; do echo 0 >"$cgroup/cgroup.procs"; done
  # From here on, the node sees its cgroups as the roots.
  exec unshare --cgroup "$0" "$disk" "$root"
fi
read -r pid _ </run/lab/proc/self/stat

mkdir -p "$disk"/{work,mounted}
mount -t overlay overlay -o "lowerdir=$root,upperdir=$disk/files,workdir=$disk/work" "$disk/mounted"
cd "$disk/mounted"
# An overlay cannot be the upper layer of the containers' overlays.
for name in containerd kubelet; do
  mkdir -p "$disk/$name"
  mount --mkdir --bind "$disk/$name" "var/lib/$name"
done
mkdir -p usr/lib/modules
for directory in run dev; do mount -t tmpfs -o mode=755 tmpfs $directory; done

cp -a /dev/{null,zero,full,random,urandom,tty} dev
mount --mkdir -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
# kubelet opens the kernel's log.
cp -a /dev/null dev/kmsg
touch dev/console "$disk/console"
mount --bind "$disk/console" dev/console

mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount --bind /proc/sys/net proc/sys/net
# Every network namespace has this file, but it applies to the whole machine.
lwtunnel=proc/sys/net/netfilter/nf_hooks_lwtunnel
[[ ! -e $lwtunnel ]] || mount --bind -o ro $lwtunnel $lwtunnel
# runc.sh passes these on to containers.
for name in sysrq-trigger acpi bus fs irq mtrr; do
  [[ ! -e proc/$name ]] || mount --bind -o ro "proc/$name" "proc/$name"
done
# Shows the node a value of its own for a sysctl of the whole machine.
shadow() {
  local file=run/sysctl-${1##*/}
  echo "$2" >"$file"
  mount --bind "$file" "proc/sys/$1"
}
shadow kernel/random/boot_id "$(</proc/sys/kernel/random/uuid)"
# kubelet exits unless it finds these values or can write them.
shadow kernel/panic 10
shadow kernel/panic_on_oops 1
shadow kernel/keys/root_maxkeys 1000000
shadow kernel/keys/root_maxbytes 25000000
shadow vm/overcommit_memory 1
shadow vm/panic_on_oom 0

mount -t sysfs -o ro sysfs sys
mapfile -t hierarchies < <(cut -d: -f2 /proc/self/cgroup)
arguments=()
if ((${#hierarchies[@]} == 1)); then
  mount -t cgroup2 cgroup2 sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
  for controllers in "${hierarchies[@]}"; do
    if [[ -z $controllers ]]; then
      mount --mkdir -t cgroup2 cgroup2 sys/fs/cgroup/unified
    else
      mount --mkdir -t cgroup -o "${controllers/name=/none,name=}" cgroup "sys/fs/cgroup/${controllers#name=}"
    fi
  done
  arguments=(systemd.unified_cgroup_hierarchy=0 SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1)
fi

pivot_root . mnt
PATH=/usr/sbin:/usr/bin
umount --lazy /mnt
# kubelet passes mounts on to containers.
mount --make-rshared /
echo "up $pid"
exec setpriv --bounding-set=-sys_boot,-sys_module,-sys_rawio,-sys_time,-syslog \
  env -i container=lbd-test /usr/lib/systemd/systemd "${arguments[@]}"
