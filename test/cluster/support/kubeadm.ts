import type { Node } from './node.ts';
import { IMAGE_REPOSITORY } from './node-files.ts';
import { POD_SUBNETS, type PodNetwork } from './pod-network.ts';

/** Configurations of kubeadm (v1beta4). */

export type KubeadmOptions = {
  readonly proxyMode: 'iptables' | 'nftables';
  readonly isDualStack?: boolean;
  /** Default: `host-routes`. */
  readonly podNetwork?: PodNetwork;
  /** The control plane VIP. With it, all nodes are control plane nodes; without it, only the first is. */
  readonly controlPlaneVip?: string;
};

const API_VERSION = 'kubeadm.k8s.io/v1beta4';
const TOKEN = 'lbdlab.0000000000000000';
const CERTIFICATE_KEY = '0'.repeat(64);
const TIMEOUTS = {
  controlPlaneComponentHealthCheck: '10m',
  kubernetesAPICall: '10m',
  etcdAPICall: '10m',
  kubeletHealthCheck: '10m',
};
/** On a busy machine, a controller would lose its Lease and exit. */
const PATIENT_LEADER = { 'leader-elect-lease-duration': '60s', 'leader-elect-renew-deadline': '50s' };

export function initConfiguration(node: Node, version: string, options: KubeadmOptions): string {
  const { proxyMode, isDualStack, controlPlaneVip } = options;
  const families = (v4: string, v6: string): string => (isDualStack ? `${v4},${v6}` : v4);
  return documents([
    {
      apiVersion: API_VERSION,
      kind: 'InitConfiguration',
      bootstrapTokens: [{ token: TOKEN }],
      certificateKey: CERTIFICATE_KEY,
      nodeRegistration: registration(node, options),
      // No test asks for a name.
      skipPhases: ['addon/coredns'],
      timeouts: TIMEOUTS,
    },
    {
      apiVersion: API_VERSION,
      kind: 'ClusterConfiguration',
      kubernetesVersion: version,
      imageRepository: IMAGE_REPOSITORY,
      encryptionAlgorithm: 'ECDSA-P256',
      controlPlaneEndpoint: controlPlaneVip && `${controlPlaneVip}:6443`,
      networking: {
        podSubnet: families(POD_SUBNETS.v4, POD_SUBNETS.v6),
        serviceSubnet: families('10.96.0.0/16', 'fd00:96::/112'),
      },
      // kubeadm chooses etcd's flags by the tag. This is the version of Debian 13.
      etcd: {
        local: {
          imageTag: '3.5.16-0',
          extraArgs: flags({ 'heartbeat-interval': '500', 'election-timeout': '5000' }),
        },
      },
      controllerManager: { extraArgs: flags(PATIENT_LEADER) },
      scheduler: { extraArgs: flags(PATIENT_LEADER) },
    },
    {
      apiVersion: 'kubelet.config.k8s.io/v1beta1',
      kind: 'KubeletConfiguration',
      cgroupDriver: 'cgroupfs',
      failSwapOn: false,
      // Lets kubelet go on when it may not set its OOM score or limits.
      featureGates: { KubeletInUserNamespace: true },
      imageGCHighThresholdPercent: 100,
      evictionHard: { 'nodefs.available': '0%', 'nodefs.inodesFree': '0%', 'imagefs.available': '0%' },
    },
    {
      apiVersion: 'kubeproxy.config.k8s.io/v1alpha1',
      kind: 'KubeProxyConfiguration',
      mode: proxyMode,
      // Otherwise kube-proxy, a privileged pod, resizes the conntrack table of the whole machine.
      conntrack: { maxPerCore: 0 },
      oomScoreAdj: 0,
    },
  ]);
}

export function joinConfiguration(node: Node, first: Node, options: KubeadmOptions): string {
  const { controlPlaneVip } = options;
  const apiServerEndpoint = `${controlPlaneVip ?? first.ip}:6443`;
  return documents([
    {
      apiVersion: API_VERSION,
      kind: 'JoinConfiguration',
      discovery: { bootstrapToken: { apiServerEndpoint, token: TOKEN, unsafeSkipCAVerification: true } },
      controlPlane: controlPlaneVip && { certificateKey: CERTIFICATE_KEY },
      nodeRegistration: registration(node, options),
      timeouts: TIMEOUTS,
    },
  ]);
}

function registration({ host }: Node, { isDualStack }: KubeadmOptions): object {
  return {
    // It looks for the kernel's configuration and modules.
    ignorePreflightErrors: ['SystemVerification'],
    // With one family, kubelet chooses its address itself, and must not take a VIP for it.
    kubeletExtraArgs: flags(isDualStack ? { 'node-ip': `${host.ip},${host.ip6}` } : {}),
  };
}

function flags(values: Readonly<Record<string, string>>): readonly object[] {
  return Object.entries(values).map(([name, value]) => ({ name, value }));
}

function documents(objects: readonly object[]): string {
  return objects.map((object) => `---\n${JSON.stringify(object)}\n`).join('');
}
