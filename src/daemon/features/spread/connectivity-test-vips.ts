/** Chooses which of an owner's VIPs other hosts use as the source IP of connectivity tests. All hosts make the same choice. */

import { compareIps, type Ip } from '../../../lib/ip.ts';
import { testPortsEnd } from '../common/connectivity-test-ports.ts';

export type TestVip = {
  readonly ip: Ip;
  readonly tenant: string;
  /** The ports of the VIP's Services that lie in the range reserved for connectivity tests, which must avoid them. */
  readonly servicePorts: readonly number[];
};

/**
 * Picks the VIPs for connectivity tests from one owner's `vips`, in a subnet with `hostCount` hosts. The first is the lowest VIP, the
 * only one that released versions use. The second is a spare in case tests fail there. One result applies to all of `vips`, so the
 * spare belongs to another namespace if possible.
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
