import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { LabHost } from '../../support/lab/lab-host.ts';

/** The files that make a Debian system a node, before kubeadm runs. */

/** Any name does: containerd asks the lab's registry for all images. */
export const IMAGE_REPOSITORY = 'images.test';

/** The unit of Kubernetes' own packages. */
const KUBELET_UNIT = `[Unit]
Wants=network-online.target
After=network-online.target containerd.service
ConditionPathExists=/var/lib/kubelet/config.yaml

[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \\
  --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
Restart=always
RestartSec=1
`;

const CONTAINERD = `version = 2

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "${IMAGE_REPOSITORY}/pause:3.10.1"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d" }
registry = { config_path = "/etc/containerd/registries" }

[plugins."io.containerd.grpc.v1.cri".containerd]
discard_unpacked_layers = true
# Otherwise a privileged container may open every device of the machine.
runtimes.runc = { runtime_type = "io.containerd.runc.v2", privileged_without_host_devices = true }
`;

/** For a node with eth1: that NIC is set up like the VLAN in docs/layer2.md. Debian's default for `rp_filter` is loose. */
const DMZ_FILES = {
  '/etc/systemd/network/eth1.network':
    '[Match]\nName=eth1\n[Link]\nRequiredForOnline=no\n[Network]\nIPv6AcceptRA=no\nKeepConfiguration=yes\n',
  '/etc/sysctl.d/strict.conf':
    'net.ipv4.conf.default.rp_filter = 1\nnet.ipv4.conf.all.rp_filter = 1\nnet.ipv4.conf.*.rp_filter = 1\n',
};

/** By path. `registry` is the URL of the lab's registry. */
export function nodeFiles(host: LabHost, registry: string): Readonly<Record<string, string>> {
  const network = [
    ...host.nic('eth0').addresses.map((address) => `Address=${address}`),
    ...host.plan.gateways.map((gateway) => `Gateway=${gateway}`),
  ];
  return {
    ...(host.plan.nics.some(({ segment }) => segment === 'dmz') && DMZ_FILES),
    '/etc/hostname': `${host.name}\n`,
    '/etc/hosts': `127.0.0.1 localhost\n::1 localhost\n${host.ip} ${host.name}\n`,
    '/etc/machine-id': `${randomUUID().replaceAll('-', '')}\n`,
    '/etc/resolv.conf': '',
    '/etc/sysctl.d/kubernetes.conf': 'net.ipv4.ip_forward = 1\nnet.ipv6.conf.all.forwarding = 1\n',
    '/etc/systemd/network/eth0.network': `[Match]\nName=eth0\n\n[Network]\nIPv6AcceptRA=no\n${network.join('\n')}\n`,
    // As docs/layer2.md and `lbd check` ask for.
    '/etc/systemd/network/eth0.network.d/lbd.conf': '[Network]\nKeepConfiguration=yes\n',
    // The kernel's log and its audit setting belong to the machine.
    '/etc/systemd/journald.conf.d/container.conf': '[Journal]\nReadKMsg=no\nAudit=\n',
    '/etc/systemd/system/multi-user.target.d/node.conf':
      '[Unit]\nWants=kubelet.service pod-network.service\n',
    '/etc/systemd/system/kubelet.service': KUBELET_UNIT,
    // Without its modprobe, and with a score that needs no capability.
    '/etc/systemd/system/containerd.service.d/container.conf': '[Service]\nExecStartPre=\nOOMScoreAdjust=0\n',
    '/usr/local/sbin/runc': readFileSync(new URL('runc.sh', import.meta.url), 'utf8'),
    '/etc/containerd/config.toml': CONTAINERD,
    '/etc/containerd/registries/_default/hosts.toml': `server = "${registry}"\n\n[host."${registry}"]\n`,
  };
}
