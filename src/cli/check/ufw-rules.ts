/**
 * Reads /etc/ufw/user.rules and user6.rules. ufw 0.36 writes a line for each rule (`_write_rules()` in backend_iptables.py):
 *
 *   ### tuple ### ACTION PROTOCOL PORTS DESTINATION SOURCE-PORTS SOURCE [APPLICATION SOURCE-APPLICATION] DIRECTION [comment=HEX]
 *
 * The direction is `in` or `out`, or with a NIC `in_eth0`. The action of a rule for forwarded packets begins with `route:`.
 */

import { FAMILY_BITS, familyOf, type Prefix, parseIp, prefixOf } from '../../lib/ip.ts';

export type UfwRule = {
  readonly protocol: string;
  /** Destination ports, each in the form `any`, `7946` or `7000:8000`. */
  readonly ports: readonly string[];
  readonly destination: Prefix;
  readonly source: Prefix;
  /** The interface name. As in iptables, a trailing `+` is a wildcard. */
  readonly nic: string;
};

const INCOMING_RULE =
  /^### tuple ### (?:allow|limit)\S* (\S+) (\S+) (\S+) any (\S+)(?: \S+ \S+)? in(?:_(\S+))?(?: comment=\S*)?$/gm;

/** Returns the rules that allow incoming packets from any source port. */
export function incomingRules(text: string): readonly UfwRule[] {
  return [...text.matchAll(INCOMING_RULE)].flatMap(
    ([, protocol = '', ports = '', to = '', from = '', nic = '+']) => {
      const [destination, source] = [parseCidr(to), parseCidr(from)];
      return destination && source ? [{ protocol, ports: ports.split(','), destination, source, nic }] : [];
    },
  );
}

function parseCidr(text: string): Prefix | undefined {
  const [, address = '', length] = /^([^/]+)(?:\/(\d+))?$/.exec(text) ?? [];
  const ip = parseIp(address);
  return ip === undefined ? undefined : prefixOf(ip, Number(length ?? FAMILY_BITS[familyOf(ip)]));
}
