#!/bin/bash
# Downloads two Debian systems for the real cluster: build-systems.sh DIRECTORY
#
# DIRECTORY gets `root`, the file system that all nodes start with, and `base.tar`, the first layer of all container images.
# Takes a few minutes; needs root.
set -euo pipefail
directory=$1
PATH=$PATH:/usr/sbin:/sbin

debian() {
  mmdebstrap --quiet --aptopt='Acquire::Retries "3"' --dpkgopt=force-unsafe-io \
    --dpkgopt='path-exclude=/usr/share/locale/*' --variant="$1" --include="$2" trixie "$3"
}

# What kubeadm, kubelet and lbd's package need, and what an operator looks around with.
debian minbase 'systemd systemd-sysv dbus containerd runc containernetworking-plugins iproute2 iptables nftables conntrack
  ethtool kmod procps adduser libatomic1 ca-certificates curl iputils-ping tcpdump openssh-server sudo' "$directory/root"
# A container must not run these: they would change the machine's kernel, or wait for its devices.
systemctl --quiet --root="$directory/root" mask \
  systemd-binfmt.service proc-sys-fs-binfmt_misc.automount proc-sys-fs-binfmt_misc.mount \
  systemd-modules-load.service systemd-pstore.service systemd-remount-fs.service \
  sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount dev-hugepages.mount \
  getty.target console-getty.service fstrim.timer apt-daily.timer apt-daily-upgrade.timer
systemctl --quiet --root="$directory/root" enable systemd-networkd.service
systemctl --quiet --root="$directory/root" disable ssh.service

# What kube-proxy, etcd, the pod sandbox and the tests' pods run.
debian essential 'iptables nftables conntrack etcd-server catatonit nginx-light' "$directory/base.tar"
