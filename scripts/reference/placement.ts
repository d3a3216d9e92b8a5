import type { Ip } from '../../src/lib/ip.ts';
import { type Condition, TIER } from '../../src/placement/conditions.ts';
import { CORDON_BARRIERS } from '../../src/placement/layer2/standbys.ts';
import { ROWS, type Row } from '../../src/placement/ranked-host.ts';
import type { TextContext } from '../../src/placement/types.ts';

const INTRODUCTION = `# Conditions of placement

These conditions decide whether a host may serve a VIP. \`lbctl explain\` prints the sentence, in which "it" is the host, and the event
\`gossip.moved\` logs the reason. The names are those of the source. For the settings, see
[which hosts can own a VIP](../high-availability.md#which-hosts-can-own-a-vip).

Hosts rank by doubt, then by tier, preferred labels, cordon and hash. Higher numbers are worse, and a healthy host has 0. A host in a worse
tier leaves a VIP to any eligible host in a better one. A host in doubt leaves it only to a host that is known to do better.

An optional move, such as for a cordon, a failback or a rebalance, does not go to a host with a flaw that the owner lacks. Nor does
it take a working VIP to a host with [no proof](../high-availability.md#planned-moves-test-the-target), whatever flaws the owner has.

| Condition | VIPs | Effect | Logged reason | Sentence |
|---|---|---|---|---|`;

const VIPS: Readonly<Record<Condition['vips'], string>> = {
  all: 'all',
  address: '`[[address]]`',
  service: 'Services',
  cluster: '`Cluster` Services',
  local: '`Local` Services',
  selected: 'with node selectors',
};

const FLAWS: Readonly<Record<NonNullable<Condition['flaw']>, string>> = {
  forcing: 'flaw',
  risky: 'flaw',
  harmless: 'flaw',
  'beside-proven': 'flaw',
  pinning: 'on the owner, blocks all optional moves',
};

const SELECTOR = { name: 'zone=a', anyOf: [] };
const EXAMPLE: TextContext = {
  host: { node: 'node1' },
  vip: {
    ip: '10.0.0.200' as Ip,
    choice: { key: '', required: [SELECTOR], preferred: [SELECTOR], isOfService: false },
  },
  rules: { labels: new Map([['node1', {}]]) },
  nodeFault: 'was deleted',
};

/** docs/reference/placement.md */
export function placementPage(): string {
  const rows = ROWS.map((row) => {
    const logged = row.logged === undefined ? '' : `\`${row.logged}\``;
    return `| \`${row.name}\` | ${VIPS[row.vips]} | ${effectsOf(row)} | ${logged} | ${row.text(EXAMPLE)} |`;
  });
  return [INTRODUCTION, ...rows, ''].join('\n');
}

function effectsOf({
  name,
  excludes,
  doubt,
  tier,
  tierIfDrained,
  breaksTies,
  flaw,
  lacksProof,
}: Row): string {
  const effects = [
    excludes && 'excludes the host',
    doubt && `doubt ${doubt.severity}`,
    tier !== undefined &&
      `tier ${tier}${tierIfDrained === undefined ? '' : `, or ${tierIfDrained} if drained`}`,
    tier === TIER.checkFailing && 'the host keeps the VIP, but cannot acquire it',
    breaksTies && 'ranks below equal hosts',
    CORDON_BARRIERS.includes(name) && 'gets no VIP from a cordoned host',
    lacksProof ? 'no proof' : flaw && FLAWS[flaw],
  ];
  return effects.filter(Boolean).join('; ');
}
