import type { MemberName } from '../../../election/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';

/**
 * Types and target selection for connectivity tests, which check that clients receive packets that this host sends from another host's VIP.
 */

/** DNS, which many gateways serve. Other gateways refuse the connection, which proves only that the first packet arrives. */
const GATEWAY_PORT = 53;

/** The machine that plays the client in a test. `isHost`: it runs lbd. A gateway may refuse, which still proves one round trip. */
export type TestTarget = { readonly ip: Ip; readonly port: number; readonly isHost: boolean };

/** The test result: whether clients in a subnet receive the packets that this host sends from a given owner's VIP. */
export type PathState = 'untried' | 'works' | 'blocked';

/** A host that owns VIPs in one subnet, with the parameters for testing the path through it. */
export type TestedOwner = {
  readonly name: MemberName;
  /** One of the owner's VIPs, used as the source IP of the test connection. */
  readonly vip: Ip;
  /** A second VIP of the owner. While tests fail, they alternate between the two VIPs. */
  readonly spareVip?: Ip | undefined;
  /** This host's own IP in the subnet. */
  readonly localIp: Ip;
  readonly ports: readonly number[];
  readonly targets: readonly TestTarget[];
};

/** Paths are tested per subnet, because the network may block an owner in one subnet only. */
export function pathKey(subnet: Prefix, owner: MemberName): string {
  return `${subnet.network} ${owner}`;
}

/** Returns the `members` in the subnet, or its gateways if there are none. `members` must exclude this host and the VIP's owner. */
export function targetsIn(
  subnet: Prefix,
  members: Iterable<Omit<TestTarget, 'isHost'>>,
  gateways: Iterable<Ip>,
): readonly TestTarget[] {
  const inSubnet = [...members].filter(({ ip }) => prefixContains(subnet, ip));
  if (inSubnet.length > 0) return inSubnet.map(({ ip, port }) => ({ ip, port, isHost: true }));
  return [...gateways]
    .filter((ip) => prefixContains(subnet, ip))
    .map((ip) => ({ ip, port: GATEWAY_PORT, isHost: false }));
}
