/** Every condition of a host that placement looks at, what other hosts learn of it, and what it does to a VIP's traffic. */

import type { Wanted } from '../../../../src/election/types.ts';
import { familyOf, prefixContains } from '../../../../src/lib/ip.ts';
import { NODE_FAULTS } from '../../../../src/lib/text/node-faults.ts';
import type { OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { checkFacts } from '../../../../src/placement/facts/health.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import type { AddressCheckState } from '../../../../src/placement/types.ts';
import { TRAITS as BASIC, type Trait as BasicTrait } from '../../election/ownership/small-clusters.ts';
import { SUBNET } from '../../election/ownership-cluster.ts';
import { CHECK, isOnNetwork, SECOND_SUBNET, VIPS, type Vip, wantedVipsOf } from './vip-kinds.ts';

type Trait = BasicTrait & {
  /** The VIPs that it harms. Default: the IPv4 VIPs of Services. */
  readonly harms?: (vip: Vip) => boolean;
  readonly check?: AddressCheckState;
};

const IPS = VIPS.map(({ ip }) => ip);
const isAny = () => true;
const isLocal = (vip: Vip) => vip.isLocal === true;
const isAddress = ({ rule }: Vip) => rule !== undefined;
const isV6 = ({ ip }: Vip) => familyOf(ip) === 'v6';
const afterTest = (lastTestV4: OwnFacts['lastTestV4']) => ({ forwardingV4: undefined, lastTestV4 });
const FULL_CONNTRACK = { group: 'conntrack', harm: 'dead', harms: (vip: Vip) => !isAddress(vip) } as const;
const FAILS_PROBES = { failsProbesV4: true, failsProbesV6: true };

const COMMON = {
  drained: BASIC.drained,
  stopping: { ...BASIC.drained, facts: { isStopping: true } },
  down: { group: 'power', harm: 'dead', harms: isAny },
  booting: BASIC.booting,
  'boot-test-failed': BASIC['boot-test-failed'],
  unknown: BASIC.unknown,
  'proxy-unknown': { group: 'test', facts: { ...BASIC.unknown.facts, hasServiceProxy: false } },
  'maybe-non-node': {
    group: 'test',
    harm: 'risky',
    facts: { ...BASIC.unknown.facts, hasServiceProxy: false },
  },
  'test-failed': BASIC['test-failed'],
  'proxy-test-failed': { group: 'test', harm: 'risky', facts: afterTest('no-proxy') },
  'has-all-pods': { group: 'test', facts: afterTest('own-pods-suffice') },
  // The firewall drops its clients' packets too.
  blocked: { ...BASIC['no-pods'], facts: afterTest('blocked') },
  'fails-next-test': { group: 'test', harm: 'dead', isAboutPods: true },
  'no-pods': BASIC['no-pods'],
  'no-pods-v6': {
    group: 'test',
    harm: 'dead',
    harms: isV6,
    facts: { forwardingV6: 'no-pods', lastTestV6: 'no-pods' },
  },
  'self-contained': { group: 'test', facts: { ...BASIC['no-pods'].facts, selfContainedVips: IPS } },
  'no-proxy': BASIC['no-proxy'],
  'only-old-rules': { group: 'test', facts: { ...BASIC['no-proxy'].facts, vipsWithoutEndpoints: IPS } },
  'no-ip-forwarding': {
    ...BASIC['no-proxy'],
    facts: { ...BASIC['no-proxy'].facts, forwardingV4: 'no-ip-forwarding' },
  },
  damped: BASIC.damped,
  'damped-pods': { ...BASIC.damped, facts: { forwardingV4: 'had-no-pods' } },
  'damped-blocked': {
    ...BASIC['no-pods'],
    facts: { forwardingV4: 'had-no-pods', lastTestV4: 'blocked' },
  },
  'non-node': BASIC['non-node'],
  'no-network': { ...BASIC['no-network'], group: 'condition' },
  'kube-proxy-down': BASIC['kube-proxy-down'],
  'conntrack-full': { ...FULL_CONNTRACK, facts: { hasFullConntrack: true, ...FAILS_PROBES } },
  'no-new-flows': { ...FULL_CONNTRACK, facts: { hasFullConntrack: true } },
  'proxy-unready': { group: 'ready', harm: 'risky', harms: isLocal, facts: { unreadyVips: IPS } },
  'no-endpoint': { group: 'pods', harm: 'dead', harms: isLocal },
  'not-ready': { ...BASIC['not-ready'], group: 'readiness' },
  labelled: BASIC.labelled,
  deleted: { group: 'node', harm: 'risky' },
  excluded: { group: 'node' },
  preferred: BASIC.preferred,
  unselected: { group: 'label' },
  'labels-unknown': { group: 'api' },
  'check-fails': { group: 'check', harm: 'dead', harms: isAddress, check: 'unable' },
  'check-late': { group: 'check', harm: 'dead', harms: isAddress, check: 'late' },
  'check-overdue': { group: 'check', harm: 'risky', harms: isAddress, check: 'keeps' },
} as const satisfies Record<string, Trait>;

const OF_LAYER2 = {
  cordoned: BASIC.cordoned,
  'cordon-exempt': BASIC['cordon-exempt'],
  full: { group: 'cordon', facts: { isFull: true } },
  heavy: { group: 'weight', meta: { weight: 1_000 } },
  'was-silent': { ...BASIC['was-silent'], harms: ({ ip }) => prefixContains(SUBNET, ip) },
  'owns-for-nodes': {
    ...BASIC['non-node'],
    harms: (vip) => !vip.isSpread && !isAddress(vip),
    facts: { ...BASIC['non-node'].facts, ownsForNodes: true },
  },
  'no-subnet': { group: 'nic', harm: 'dead', harms: ({ ip }) => prefixContains(SECOND_SUBNET, ip) },
  'network-down': { group: 'nic', harm: 'dead', harms: isOnNetwork },
  'network-unreachable': { group: 'nic', harm: 'risky', harms: isOnNetwork },
  'tests-slowly': { group: 'speed' },
  'no-api-server': { group: 'api' },
} as const satisfies Record<string, Trait>;

const OF_ROUTED = {
  'no-session': { group: 'bgp', facts: { outage: 'no-router' } },
  'no-link': { group: 'bgp', harm: 'dead', harms: isAny, facts: { outage: 'no-link' } },
  'no-ipv6': { group: 'bgp', harm: 'dead', harms: isV6, facts: { outage: 'no-ipv6' } },
  'some-peers': { group: 'bgp', harm: 'risky', harms: isAny },
  'no-peers': { group: 'bgp' },
  'endpoints-unknown': { group: 'api' },
  // The VIP may be in the subnet of another host.
  'subnets-unknown': { group: 'start', harm: 'risky', harms: isAny },
  'needs-the-ip': { group: 'start', harm: 'dead', harms: (vip) => !isAddress(vip) },
} as const satisfies Record<string, Trait>;

const TRAITS = { ...COMMON, ...OF_LAYER2, ...OF_ROUTED };
export type TraitName = keyof typeof TRAITS;
export const LAYER2_TRAITS = Object.keys({ ...COMMON, ...OF_LAYER2 }) as readonly TraitName[];
export const ROUTED_TRAITS = Object.keys({ ...COMMON, ...OF_ROUTED }) as readonly TraitName[];

export const groupOf = (name: TraitName): string => TRAITS[name].group;

const LOSSES = { dead: 1, risky: 0.5, drained: 0, unwanted: 0 };

export class HostTraits {
  readonly node: string;
  /** The value of its label `rank`. */
  readonly rank: number;
  readonly names: readonly TraitName[];
  readonly #traits: readonly Trait[];

  constructor(node: string, rank: number, names: readonly TraitName[] = []) {
    [this.node, this.rank, this.names] = [node, rank, names];
    this.#traits = names.map((name) => TRAITS[name]);
  }

  has(...names: readonly TraitName[]): boolean {
    return names.some((name) => this.names.includes(name));
  }

  get checkState(): AddressCheckState {
    return this.#traits.find(({ check }) => check)?.check ?? 'able';
  }

  /** How its facts differ from those of a host that passes the forwarding test. */
  get facts(): OwnFacts {
    const usual = {
      hasServiceProxy: true,
      forwardingV6: 'proven',
      ...checkFacts([[CHECK, this.checkState]]),
    };
    return Object.assign(usual, ...this.#traits.map(({ facts }) => facts));
  }

  get meta(): { readonly drained: boolean; readonly isBooting: boolean; readonly weight: number } {
    return Object.assign(
      { drained: false, isBooting: false, weight: 100 },
      ...this.#traits.map(({ meta }) => meta),
    );
  }

  /** The share of the VIP's traffic that the host loses. Where the VIP may or may not work, that is half. */
  lossOf(vip: Vip): number {
    const usesPodNetwork = !vip.isLocal || vip.clusterServices !== undefined;
    const losses = this.#traits.map(({ harm, harms, isAboutPods }) => {
      const isHarmed = harms?.(vip) ?? (!isAddress(vip) && !isV6(vip) && (usesPodNetwork || !isAboutPods));
      return harm !== undefined && isHarmed ? LOSSES[harm] : 0;
    });
    return Math.max(0, ...losses);
  }
}

/** What the API server says about these hosts and VIPs. */
export function wantedOf(hosts: readonly HostTraits[], vips: readonly Vip[]) {
  const nodesWith = (name: TraitName) => hosts.flatMap((host) => (host.has(name) ? host.node : []));
  const labelsOf = (host: HostTraits) =>
    host.has('unselected') ? {} : { edge: '', rank: String(host.has('preferred') ? 0 : host.rank) };
  const nodes = hosts.filter((host) => !host.has('non-node', 'owns-for-nodes', 'maybe-non-node', 'deleted'));
  const withPods = hosts.filter((host) => !host.has('non-node', 'owns-for-nodes', 'no-endpoint'));
  return {
    addresses: wantedVipsOf(vips, new Set(withPods.map(({ node }) => node))),
    nodeRules: nodeRulesOf({
      isExcluded: nodesWith('excluded'),
      isNotReady: nodesWith('not-ready'),
      lacksNetwork: nodesWith('no-network'),
      faults: new Map([
        ...nodesWith('labelled').map((node): [string, string] => [node, NODE_FAULTS.labelled]),
        ...nodesWith('deleted').map((node): [string, string] => [node, NODE_FAULTS.deleted]),
      ]),
      labels: new Map(nodes.map((host) => [host.node, labelsOf(host)])),
    }),
    isFresh: true,
  } satisfies Wanted;
}
