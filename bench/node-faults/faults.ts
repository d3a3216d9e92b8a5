import type { LabHost } from '../../test/support/lab/lab-host.ts';
import {
  addFaultRule,
  blockForwardChain,
  dropVxlan,
  type Repair,
  refuseInPods,
  setPodBridgeDown,
} from '../../test/support/node-faults.ts';
import { inPod } from '../../test/support/probe-lab.ts';
import { sleep } from '../../test/support/wait.ts';
import { FAMILIES, podsOf, SERVICES, type Service } from './services.ts';
import { type Site, tunnelsOf } from './site.ts';

/** The faults of `ownership-forwarding`. */

export type Fault = {
  /** The owner of the layer 2 VIPs, or another node. Both advertise the routed VIPs, and serve the active-active ones. */
  readonly on: 'owner' | 'other';
  readonly start: (host: LabHost, site: Site) => Promise<Repair>;
  /** Whether lbd cannot choose a better pod for the Service's clients, so that its figure has no goal. */
  readonly isBeyondLbd?: (service: Service) => boolean;
};

/** From lbd's exit in a reboot until the node's link goes down. */
const POWER_OFF_MS = 1_000;

/** Silence proves nothing about a UDP port. */
const hasOnlyUdp = ({ protocols }: Service) => protocols?.includes('TCP') === false;

/** The node forwards as it should, so it keeps its share of a `Local` Service, and has no other pod to choose. */
const needsPodsOfNode = (service: Service) =>
  hasOnlyUdp(service) || (service.isLocal === true && service.vip !== 'layer 2');

export const FAULTS: Readonly<Record<string, Fault>> = {
  'owner-routes-lost': { on: 'owner', start: loseRoutes, isBeyondLbd: hasOnlyUdp },
  'owner-rules-lost': {
    on: 'owner',
    async start(host, { proxies }) {
      await host.run(['nft', 'delete table ip kube-proxy; delete table ip6 kube-proxy']);
      return () => proxies.restart(host, 'nftables');
    },
  },
  'owner-rules-outdated': {
    on: 'owner',
    start: (host) => addFaultRule(host, 'prerouting', 'th dport 80 drop'),
  },
  'owner-forward-chain': { on: 'owner', start: blockForwardChain, isBeyondLbd: hasOnlyUdp },
  'owner-one-pod': { on: 'owner', start: silenceOnePod, isBeyondLbd: hasOnlyUdp },
  'other-tunnel': { on: 'other', start: dropVxlan, isBeyondLbd: hasOnlyUdp },
  'other-pod-bridge': { on: 'other', start: (host) => setPodBridgeDown(host), isBeyondLbd: needsPodsOfNode },
  'other-pods-refuse': {
    on: 'other',
    start: (host) => refuseInPods(host, inPod(host)),
    isBeyondLbd: needsPodsOfNode,
  },
  'other-forward-chain': { on: 'other', start: blockForwardChain, isBeyondLbd: hasOnlyUdp },
  'owner-power-loss': { on: 'owner', start: losePower },
  'owner-reboot': { on: 'owner', start: reboot },
};

async function loseRoutes(host: LabHost, { cluster }: Site): Promise<Repair> {
  await host.run([
    'sh',
    '-ec',
    'ip route flush dev flannel.1; ip -6 route flush dev flannel-v6.1 proto boot',
  ]);
  const routes = tunnelsOf(host, cluster.others(host)).filter((command) => command.startsWith('ip route'));
  return () => host.run(['sh', '-ec', routes.join('\n')]);
}

/** The first pod of each Service. */
function silenceOnePod(host: LabHost): Promise<Repair> {
  const [v4, v6] = FAMILIES.map((family) => SERVICES.map((service) => podsOf(service, host, family)[0]));
  const rules = `meta l4proto ipv6-icmp accept; ip daddr { ${v4} } drop; ip6 daddr { ${v6} } drop`;
  return addFaultRule(host, 'input', rules, inPod(host));
}

/** To all others, a host without a link is the same as one without power. */
async function losePower(host: LabHost, site: Site): Promise<Repair> {
  const segment = site.cluster.lab.segment('lan');
  await segment.carrierDown(host);
  await site.daemon(host).destroy();
  return () => segment.carrierUp(host);
}

/** Without `kubectl drain`, systemd ends the containers at once, while it waits for lbd. */
async function reboot(host: LabHost, site: Site): Promise<Repair> {
  const startPods = await refuseInPods(host, inPod(host));
  await site.daemon(host).shutDown();
  await sleep(POWER_OFF_MS);
  const powerOn = await losePower(host, site);
  return () => powerOn().then(startPods);
}
