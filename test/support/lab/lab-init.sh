#!/bin/sh
# PID 1 of a lab: `sh lab-init.sh DIRECTORY-OF-THE-SCRIPTS`, in mount, PID and network namespaces of its own.
#
# Its network namespace is the switch of the lab. It starts a host for each line `host NAME` on its standard input. When
# that input ends, it exits, and the kernel kills every process of the lab and removes the namespaces. So nothing can
# outlive the process that holds the other end of the pipe, however that process ends.
#
# It writes `up NAME PID` (the real pid, in the machine's own PID namespace) and `down NAME` to its standard output.
set -eu
scripts=$1
lab=/run/lab

# In a user namespace, the kernel refuses to bind a directory without the mounts below it, such as /proc/sys/fs/binfmt_misc.
bind() { mount --bind "$1" "$2" 2>/dev/null || mount --rbind "$1" "$2"; }

# Everything a host may write is under /run, in memory, and private to the lab.
mount -t tmpfs -o mode=755 lbd-lab /run
mkdir -p $lab/hosts $lab/tmp $lab/proc $lab/real/etc $lab/real/var/lib $lab/etc $lab/var-lib /run/lbd
# The machine's /proc: a process reads its real pid from it, whichever PID namespace it is in.
bind /proc $lab/proc

# A private copy of directory $1 at $2, made of links to the content of the machine's own one, so that mount points can be
# created in it. Existing links are copied unchanged, because they may be relative.
farm() {
  bind "$1" "$lab/real$1"
  find "$lab/real$1" -mindepth 1 -maxdepth 1 ! -type l ! -name 'lbd*' -exec ln -s -t "$2" {} +
  find "$lab/real$1" -mindepth 1 -maxdepth 1 -type l ! -name 'lbd*' -exec cp -d -t "$2" {} +
}
farm /etc $lab/etc
mount -o remount,bind,ro $lab/real/etc
farm /var/lib $lab/var-lib
mkdir $lab/etc/lbd $lab/var-lib/lbd
mount --bind $lab/var-lib /var/lib

# The switch only forwards frames: no IPv6 of its own, and no netfilter rules for IP on bridged frames.
echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6
for call in /proc/sys/net/bridge/bridge-nf-call-*; do
  [ ! -e "$call" ] || echo 0 >"$call"
done
# Priority 100, because br_netfilter has 0 and makes frames bypass other hooks of the same priority.
# Ports in group 1 are disconnected. Their frames are dropped before the bridge learns a MAC address from them.
nft -f - <<'RULES'
table bridge faults {
  chain prerouting { type filter hook prerouting priority 100; policy accept; iifgroup 1 drop; }
  chain forward { type filter hook forward priority 100; policy accept; oifgroup 1 drop; }
}
RULES

read -r pid _ <$lab/proc/self/stat
echo "up switch $pid"

while read -r verb name; do
  [ "$verb" = host ] || { echo "lab-init: unknown verb $verb" >&2; exit 1; }
  {
    unshare --net --mount --uts --ipc --pid --fork --kill-child -- sh "$scripts/lab-host.sh" "$name" || :
    echo "down $name"
  } &
done
