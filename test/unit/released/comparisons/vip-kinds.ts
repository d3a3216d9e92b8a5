/** One VIP of each kind that the rules of placement tell apart. */

import { networkIdOf } from '../../../../src/election/attachments.ts';
import type { WantedVip } from '../../../../src/election/types.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import type { NetworkScope } from '../../../../src/placement/types.ts';
import { poolChoice } from '../../../sim/support/node-labels.ts';
import { address } from '../../election/ownership-cluster.ts';

export const CHECK = 'api';
export const SECOND_SUBNET = prefixOf('10.1.0.0' as Ip, 16);
const [NETWORK_V4, NETWORK_V6] = ['198.51.100.1' as Ip, '2001:db8::1' as Ip];
export const NETWORK: NetworkScope = {
  id: networkIdOf('dmz'),
  name: 'dmz',
  ranges: [NETWORK_V4, NETWORK_V6].map((ip) => ({ first: ip, last: ip })),
};

type Kind = Partial<Omit<WantedVip, 'nodes'>> & { readonly isLocal?: true };
export type Vip = Kind & { readonly name: string; readonly ip: Ip };

const PREFERRING = poolChoice(undefined, 'rank=0', 'rank=1');

const KINDS: Readonly<Record<string, Kind>> = {
  Cluster: {},
  'ignores cordons': { followsCordon: false },
  Local: { isLocal: true },
  shared: { isLocal: true, clusterServices: ['default/web'] },
  preferring: { choice: PREFERRING },
  'preferring, Local': { choice: PREFERRING, isLocal: true },
  selecting: { choice: poolChoice('edge') },
  'selecting and preferring': { choice: poolChoice('edge', 'rank=0') },
  '[[address]]': { rule: { name: CHECK, allows: () => true }, followsCordon: false },
  '[[address]] without host 1': {
    rule: { name: CHECK, allows: (host) => host !== 'host-1' && host !== 'b' },
    followsCordon: false,
  },
  'active-active': { isSpread: true },
  'active-active, Local': { isSpread: true, isLocal: true, choice: poolChoice('edge') },
  'in the second subnet': { ip: '10.1.128.0' as Ip },
  'on a VIP network': { ip: NETWORK_V4 },
  IPv6: { ip: NETWORK_V6, choice: PREFERRING },
};

export const VIPS: readonly Vip[] = Object.entries(KINDS).map(([name, kind], index) => ({
  name,
  ip: address(index),
  followsCordon: true,
  ...kind,
}));

export const isOnNetwork = ({ ip }: Vip): boolean => ip === NETWORK_V4 || ip === NETWORK_V6;

/** `nodes` have the pods of all `Local` Services. */
export function wantedVipsOf(vips: readonly Vip[], nodes: ReadonlySet<string>): ReadonlyMap<Ip, WantedVip> {
  return new Map(
    vips.map(({ name: _name, isLocal, ...vip }) => [vip.ip, { ...vip, nodes: isLocal ? nodes : undefined }]),
  );
}
