/** Enumerates clusters of two and three hosts, each with some traits, and runs the real election on them. */

import type { MemberMeta, WantedVip } from '../../../../src/election/types.ts';
import type { OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { NO_NODE_RULES, nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import type { NodeRules } from '../../../../src/placement/types.ts';
import { poolChoice } from '../../../sim/support/node-labels.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { address, Cluster } from '../ownership-cluster.ts';

/**
 * How a host differs from a healthy, proven one. Traits of one `group` exclude each other. The rest says what the trait means for a
 * VIP, and is the oracle of the tests: `dead` VIPs do not work there, and `risky` ones may not.
 */
export type Trait = {
  readonly group: string;
  readonly meta?: Partial<MemberMeta>;
  readonly facts?: OwnFacts;
  readonly harm?: 'dead' | 'risky' | 'drained' | 'unwanted';
  /** The harm does not apply to a `Local` Service. */
  readonly isAboutPods?: true;
};

const UNKNOWN = { forwardingV4: undefined };
const NO_PROXY = { hasServiceProxy: false, lastTestV4: 'no-proxy' } as const;

export const TRAITS = {
  drained: { group: 'drain', harm: 'drained', meta: { drained: true } },
  booting: { group: 'test', harm: 'dead', meta: { isBooting: true }, facts: UNKNOWN },
  'boot-test-failed': { group: 'test', harm: 'risky', facts: { ...UNKNOWN, hasFailedBootTest: true } },
  unknown: { group: 'test', facts: UNKNOWN },
  'test-failed': {
    group: 'test',
    harm: 'risky',
    isAboutPods: true,
    facts: { ...UNKNOWN, lastTestV4: 'own-pods-only' },
  },
  blocked: { group: 'test', facts: { ...UNKNOWN, lastTestV4: 'blocked' } },
  'no-pods': {
    group: 'test',
    harm: 'dead',
    isAboutPods: true,
    facts: { forwardingV4: 'no-pods', lastTestV4: 'own-pods-only' },
  },
  'no-proxy': { group: 'test', harm: 'dead', facts: { forwardingV4: 'no-proxy', ...NO_PROXY } },
  damped: { group: 'test', harm: 'unwanted', facts: { forwardingV4: 'had-no-proxy' } },
  'no-network': { group: 'test', harm: 'dead', isAboutPods: true, facts: UNKNOWN },
  'non-node': { group: 'test', harm: 'dead', facts: { ...UNKNOWN, hasServiceProxy: false, isNonNode: true } },
  'kube-proxy-down': { group: 'proxy', harm: 'risky', facts: { kubeProxy: 'down' } },
  'not-ready': { group: 'node', harm: 'risky' },
  labelled: { group: 'node', harm: 'unwanted' },
  'was-silent': { group: 'silence', harm: 'risky', facts: { wasSilentFor: ['10.0.0.0/16'] } },
  preferred: { group: 'label' },
  cordoned: { group: 'cordon', facts: { isCordoned: true } },
  'cordon-exempt': { group: 'cordon', facts: { isCordonExempt: true } },
} as const satisfies Record<string, Trait>;

export type TraitName = keyof typeof TRAITS;
export type Traits = readonly TraitName[];

const ALL_NODES = new Set(['node-0', 'node-1', 'node-2']);
const KINDS = [
  { nodes: undefined },
  { nodes: ALL_NODES },
  { nodes: undefined, choice: poolChoice(undefined, 'fast') },
];
/** Several VIPs of each kind, so that the hash gives them different orders of hosts. */
export const VIPS: readonly WantedVip[] = [0, 1, 2].flatMap((round) =>
  KINDS.map((kind, index) => ({ ip: address(round * KINDS.length + index), followsCordon: true, ...kind })),
);

/** The traits that harm this VIP, by their harm. */
export function harmsOf(traits: Traits, vip: WantedVip, ...harms: readonly Trait['harm'][]): Traits {
  return traits.filter((name) => {
    const { harm, isAboutPods }: Trait = TRAITS[name];
    return harms.includes(harm) && !(isAboutPods && vip.nodes !== undefined);
  });
}

function* traitSets(size: number, names = Object.keys(TRAITS) as Traits): Iterable<Traits> {
  if (size === 0) return yield [];
  for (const [index, name] of names.entries()) {
    const later = names.slice(index + 1).filter((other) => TRAITS[other].group !== TRAITS[name].group);
    for (const rest of traitSets(size - 1, later)) yield [name, ...rest];
  }
}

/** All clusters whose hosts have at most `traitCount` traits together. */
export function* clustersOf(hostCount: number, traitCount: number): Iterable<readonly Traits[]> {
  if (hostCount === 0) return yield [];
  for (let size = 0; size <= traitCount; size++)
    for (const traits of traitSets(size))
      for (const rest of clustersOf(hostCount - 1, traitCount - size)) yield [traits, ...rest];
}

export function metaWith(traits: Traits): Partial<MemberMeta> {
  const all = traits.map((name): Trait => TRAITS[name]);
  const healthy: OwnFacts = { forwardingV4: 'proven', hasServiceProxy: true };
  const facts = gossiped(Object.assign(healthy, ...all.map((each) => each.facts)));
  return Object.assign({ drained: false, facts }, ...all.map((each) => each.meta));
}

export function rulesOf(hosts: readonly Traits[]): NodeRules {
  const nodesWith = (name: TraitName) =>
    hosts.flatMap((traits, index) => (traits.includes(name) ? `node-${index}` : []));
  const labels = hosts.flatMap((traits, index) =>
    traits.includes('non-node')
      ? []
      : [[`node-${index}`, traits.includes('preferred') ? { fast: '' } : {}] as const],
  );
  return nodeRulesOf({
    isNotReady: nodesWith('not-ready'),
    lacksNetwork: nodesWith('no-network'),
    faults: new Map(nodesWith('labelled').map((node) => [node, 'is labelled'])),
    labels: new Map(labels),
  });
}

/** A cluster in which host 0 has all VIPs, and the hosts then get their traits at the same moment. */
export function clusterWith(hosts: readonly Traits[], preempt = false): Cluster {
  const cluster = new Cluster({ hosts: hosts.length, gossipMs: 1, settings: { preempt } });
  const wanted = { addresses: new Map(VIPS.map((vip) => [vip.ip, vip])), isFresh: true };
  for (const host of cluster.hosts.slice(1)) cluster.setMeta(host, { drained: true });
  cluster.want({ ...wanted, nodeRules: NO_NODE_RULES });
  cluster.run(3_000);
  cluster.want({ ...wanted, nodeRules: rulesOf(hosts) });
  // The owner comes last, so that it decides on a complete view.
  for (const host of cluster.hosts.toReversed())
    host.meta = { ...host.meta, ...metaWith(hosts[host.index] ?? []) };
  for (const host of cluster.hosts)
    for (const other of cluster.hosts)
      if (other !== host)
        host.members.set(other.name, {
          name: other.name,
          incarnation: 0,
          state: 'alive',
          meta: other.meta,
          since: cluster.now,
        });
  for (const host of cluster.hosts.toReversed())
    cluster.do(host, () => {
      host.ownership.membersChanged([...host.members.keys()], cluster.now);
      host.ownership.ownMetaChanged(host.meta, cluster.now);
    });
  return cluster;
}
