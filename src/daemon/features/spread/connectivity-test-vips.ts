import { compareIps, type Ip } from '../../../lib/ip.ts';
import { testPortsEnd } from '../common/connectivity-test-ports.ts';

/** At which of an owner's VIPs other hosts run their trials. The owner and these hosts choose alike, without asking each other. Pure. */

export type TrialVip = {
  readonly ip: Ip;
  readonly tenant: string;
  /** The trial ports that its Services use themselves. */
  readonly takenPorts: readonly number[];
};

/**
 * The lowest VIP, which is the only one that released versions use, and a spare for when a trial fails there. One trial decides for all VIPs
 * of the owner, so the spare is of another tenant if there is one. `vips`: those of one owner in a subnet with `hostCount` hosts.
 */
export function chooseTrialVips(vips: readonly TrialVip[], hostCount: number): readonly TrialVip[] {
  const first = lowest(vips);
  if (first === undefined) return [];
  const end = testPortsEnd(hostCount);
  const free = vips.filter((vip) => vip !== first && vip.takenPorts.every((port) => port >= end));
  const spare = lowest(free.filter(({ tenant }) => tenant !== first.tenant)) ?? lowest(free);
  return spare === undefined ? [first] : [first, spare];
}

function lowest(vips: readonly TrialVip[]): TrialVip | undefined {
  if (vips.length === 0) return undefined;
  return vips.reduce((low, vip) => (compareIps(vip.ip, low.ip) < 0 ? vip : low));
}
