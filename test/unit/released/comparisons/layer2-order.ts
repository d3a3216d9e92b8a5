/** The order of hosts for layer 2 and active-active VIPs. It needs no election, so it covers many more combinations of traits. */

import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { MemberName } from '../../../../src/election/types.ts';
import { nameOf } from '../../election/ownership-cluster.ts';
import type { Model } from './comparison.ts';
import { HostTraits, LAYER2_TRAITS, type TraitName, wantedOf } from './host-traits.ts';
import { metaWith } from './layer2.ts';
import { withoutConflicts } from './trait-scenarios.ts';
import type { Version } from './versions.ts';
import { NETWORK, VIPS } from './vip-kinds.ts';

/** The traits of each host. */
type Scenario = readonly (readonly TraitName[])[];

const TRAITS = fc.array(fc.constantFrom(...LAYER2_TRAITS), { minLength: 1, maxLength: 2 });

export const LAYER2_ORDER: Model<Scenario> = {
  name: 'the order of layer 2 hosts',
  scenarios: fc.array(TRAITS.map(withoutConflicts), { minLength: 2, maxLength: 9 }),
  toleranceMs: 0,
  describe: (hosts) => hosts.map((traits, index) => `host ${index} is: ${traits.join(' + ')}`),
  /** The best host hides how the others compare, so this also ranks each pair, and each host beside itself drained. */
  play(hosts, { own }, { orders }) {
    const rank = (title: string, some: Scenario) =>
      orders.push(...ordersOf(own, some).map((order) => `${title}, ${order}`));
    rank('among all hosts', hosts);
    for (const [index, traits] of hosts.entries()) {
      for (const [earlier, others] of hosts.slice(0, index).entries())
        rank(`between the hosts ${earlier} and ${index}`, [others, traits]);
      rank(`between host ${index} and a drained twin`, [traits, withoutConflicts([...traits, 'drained'])]);
    }
  },
};

function ordersOf({ Eligibility }: Version, scenario: Scenario): readonly string[] {
  const hosts = scenario.map((traits, index) => new HostTraits(`node-${index}`, 1, traits));
  const [eligibility, wanted] = [new Eligibility(), wantedOf(hosts, VIPS)];
  eligibility.networksChanged([NETWORK]);
  eligibility.nodesChanged(wanted.nodeRules);
  for (const [index, traits] of hosts.entries())
    eligibility.memberChanged(nameOf(index), metaWith(index, traits), !traits.has('down'));
  const names = hosts.map((_, index) => nameOf(index));
  return VIPS.map(({ name, ip }) => {
    const vip = eligibility.addVip(wanted.addresses.get(ip) ?? assert.fail());
    const order = new Set<MemberName>();
    for (let next = eligibility.standby(vip); next; next = eligibility.standby(vip, order)) order.add(next);
    const ranks = names.map(
      (host) => eligibility.rankOf(host, vip) ?? (eligibility.isCandidate(host, vip) ? 'keeps' : '-'),
    );
    const sharing = vip.isSpread ? `, shared by ${[...eligibility.spreadHosts(vip)].sort()}` : '';
    return `"${name}" has the standbys ${[...order]} and the ranks ${ranks}${sharing}`;
  });
}
