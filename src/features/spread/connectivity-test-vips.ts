/**
 * Chooses which of an owner's VIPs other hosts use as the source IP of connectivity tests. All hosts make the same choice.
 *
 * No host can run a test with a standby before the standby has a VIP. So after a move, a host's result with the previous owner counts until
 * it has run the new test, provided that the standby's own test with the previous owner also passed (`subnet-hosts.ts`). The network has
 * then accepted another host's VIP from both switch ports.
 */

import { compareIps, type Ip } from '../../lib/ip.ts';
import { testPortsEnd } from '../common/connectivity-test-ports.ts';

export type TestVip = {
  readonly ip: Ip;
  readonly tenant: string;
  /** The ports of the VIP's Services that lie in the range reserved for connectivity tests, which must avoid them. */
  readonly servicePorts: readonly number[];
};

/**
 * Picks up to two of one owner's `vips` as source IPs for connectivity tests. The first is the lowest VIP, which released versions
 * also use. The second is a spare from another namespace if possible, because a failed test affects all of the owner's VIPs.
 */
export function chooseTestVips(vips: readonly TestVip[], hostCount: number): readonly TestVip[] {
  const first = lowestVip(vips);
  if (first === undefined) return [];
  const end = testPortsEnd(hostCount);
  const free = vips.filter((vip) => vip !== first && vip.servicePorts.every((port) => port >= end));
  const spare = lowestVip(free.filter(({ tenant }) => tenant !== first.tenant)) ?? lowestVip(free);
  return spare === undefined ? [first] : [first, spare];
}

function lowestVip(vips: readonly TestVip[]): TestVip | undefined {
  if (vips.length === 0) return undefined;
  return vips.reduce((low, vip) => (compareIps(vip.ip, low.ip) < 0 ? vip : low));
}
