import { waitForEqual } from '../../support/wait-equal.ts';
import type { Node } from './node.ts';
import { until } from './real-cluster.ts';

/** What an installation could leave on a node, as lines that begin with their kind. */
export type HostState = ReadonlySet<string>;

/** Logs, the directories of one boot, and the files of Kubernetes. Those of containerd and kubelet are on other mounts. */
const NOT_COMPARED = [
  '/etc/kubernetes',
  '/root/.kube',
  '/var/lib/cni',
  '/var/lib/etcd',
  '/var/log',
  '/var/tmp/systemd-private-\\*',
];
const PRUNE = NOT_COMPARED.map((path) => `-path ${path} -prune -o`).join(' ');

const COMMANDS = {
  file: `find / -xdev ${PRUNE} -printf '%p %y %m %u:%g %l\\n'; find /run -xdev -maxdepth 3 -name '*lbd*'`,
  // The names that end with a dash are useradd's backups.
  content: `find /etc ${PRUNE} -type f ! -name '*-' -exec md5sum {} +`,
  user: 'cat /etc/passwd /etc/group',
  unit: `{ systemctl list-unit-files --no-legend; systemctl list-units --all --plain --no-legend '*lbd*' 'run-*.service'; } | tr -s ' '`,
  link: 'ls /sys/class/net',
  address: "ip -oneline address show scope global | awk '{ print $2, $4 }'",
  route: 'ip route show table all | grep -v fe80:; ip rule; ip -6 rule',
  sysctl: "sysctl --all --pattern '^net\\.ipv[46]\\.' 2>/dev/null | grep -v tcp_fastopen_key",
  nftables: 'nft list tables; nft list ruleset 2>/dev/null | grep -i lbd || true',
};

/** The links of pods come and go, and a node that joins adds a route to its pods. */
const POD_NETWORK = /\b(veth\w+|cni0|pods\.conf)\b|^route: 10\.244\./;
/** These kinds differ between two nodes that were installed alike. */
const INDIVIDUAL = /^(content|address|route): /;

export async function hostState(node: Node): Promise<HostState> {
  await until(`the rules of kube-proxy on ${node.name}`, () =>
    node.type('curl -sk -m 1 https://10.96.0.1/livez'),
  );
  const lines: string[] = [];
  for (const [kind, command] of Object.entries(COMMANDS))
    for (const line of (await node.type(command)).split('\n')) lines.push(`${kind}: ${line}`);
  return new Set(lines.filter((line) => !POD_NETWORK.test(line)));
}

/** Waits until the node is as it was. `isOfTwin`: `before` is from another node, because this one never ran without lbd. */
export function assertRestored(node: Node, before: HostState, { isOfTwin = false } = {}): Promise<void> {
  const listed = (lines: HostState) => [...lines].filter((line) => !(isOfTwin && INDIVIDUAL.test(line)));
  const differences = async () => {
    const now = await hostState(node);
    return { added: listed(now.difference(before)), removed: listed(before.difference(now)) };
  };
  return waitForEqual(
    differences,
    { added: [], removed: [] },
    `${node.name} to be as before the installation`,
  );
}
