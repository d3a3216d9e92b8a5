import { compareIps, type Ip } from '../../../lib/ip.ts';
import { testPortsEnd } from '../common/connectivity-test-ports.ts';

/** Chooses the VIPs of an owner that other hosts use for connectivity tests. All hosts make the same choice independently. */

export type TestVip = {
  readonly ip: Ip;
  readonly tenant: string;
  /** The test ports that the VIP's Services use themselves. */
  readonly servicePorts: readonly number[];
};

/**
 * The lowest VIP, which is the only one that released versions use, and a spare for when tests fail there. One test decides for all
 * of the owner's VIPs, so the spare belongs to another tenant if possible. `vips` are one owner's, in a subnet with `hostCount`
 * hosts.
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
