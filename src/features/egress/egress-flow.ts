import type { Ip } from '../../lib/ip.ts';
import {
  type ConntrackKey,
  copyKey,
  decodeEntry,
  tupleIp,
  tuplePort,
  tupleProtocol,
} from '../../nft/conntrack-codec.ts';
import type { NetfilterMessage } from '../../nft/message.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';

/** A conntrack entry of a connection from a pod to a server outside the cluster. */
export type EgressFlow = {
  readonly pod: Ip;
  readonly protocol: number;
  /** The destination IP after any DNAT. */
  readonly server: Ip;
  readonly serverPort: number;
  /** The source IP after SNAT, as the server sees it. */
  readonly address: Ip;
  readonly port: number;
  readonly key: ConntrackKey;
};

/** Decodes a conntrack entry. Undefined unless it is a complete entry of a TCP or UDP flow. */
export function decodeEgressFlow(message: NetfilterMessage): EgressFlow | undefined {
  const entry = decodeEntry(message);
  if (entry === undefined) return undefined;
  const { original, reply } = entry;
  const protocol = tupleProtocol(original);
  if (protocol !== IPPROTO_TCP && protocol !== IPPROTO_UDP) return undefined;
  const [pod, key] = [tupleIp(original, 'source'), copyKey(entry)];
  const [server, sourceIp] = [tupleIp(reply, 'source'), tupleIp(reply, 'destination')];
  if (pod === undefined || server === undefined || sourceIp === undefined || key === undefined)
    return undefined;
  const [serverPort, port] = [tuplePort(reply, 'source'), tuplePort(reply, 'destination')];
  return { pod, protocol, server, serverPort, address: sourceIp, port, key };
}
