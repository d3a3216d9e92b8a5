import assert from 'node:assert/strict';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import { countConnections } from '../../../src/features/keep-connections/io/count-connections.ts';
import { NLM_F_CREATE, NLM_F_EXCL } from '../../../src/iface/netlink/netlink-constants.ts';
import { type Ip, ipToBytes } from '../../../src/lib/ip.ts';
import {
  CTA_PROTOINFO,
  CTA_PROTOINFO_TCP,
  CTA_STATUS,
  CTA_TUPLE_ORIG,
  CTA_TUPLE_REPLY,
  IPS_CONFIRMED,
  NFNL_SUBSYS_CTNETLINK,
  TCP_CONNTRACK_ESTABLISHED,
} from '../../../src/nft/constants.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { type Attribute, encodeRequest, type NetfilterRequest } from '../../../src/nft/message.ts';
import { AF_INET, IPPROTO_TCP, IPPROTO_UDP } from '../../../src/sys/constants.ts';
import { countPerTurn } from '../../support/turns/count-per-turn.ts';
import { enterOwnNamespace, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const VIP = '10.0.0.200' as Ip;
const OTHER = '10.0.0.201' as Ip;
const POD = '10.244.1.2' as Ip;
const CONNECTIONS = 16_000;
/** So many of them are UDP flows. */
const UDP_FLOWS = 1_600;
const AT_ONCE = 500;
/** More than fit into the 32 KiB that the kernel sends at once. */
const MOST_IN_ONE_TURN = 500;

// Only this test writes connections.
const CTA_TIMEOUT = 7;
const CTA_NAT_DST = 13;
const IPS_SEEN_REPLY = 1 << 1;
const IPS_ASSURED = 1 << 2;

/** CTA_TUPLE_*: source and destination, with the ports of a TCP connection or UDP flow. */
function tuple(
  protocol: number,
  source: Ip,
  from: number,
  destination: Ip,
  to: number,
): readonly Attribute[] {
  const port = (number: number) => Uint8Array.of(number >> 8, number & 0xff);
  return [
    [
      1,
      [
        [1, ipToBytes(source)],
        [2, ipToBytes(destination)],
      ],
    ],
    [
      2,
      [
        [1, Uint8Array.of(protocol)],
        [2, port(from)],
        [3, port(to)],
      ],
    ],
  ];
}

/** `none`: a program on this host is the client, and another host has the address. */
type ProxyMode = 'iptables' | 'ipvs' | 'none';

const MODES: readonly ProxyMode[] = ['iptables', 'ipvs', 'ipvs', 'none'];

/**
 * Adds an established connection to conntrack, with the pod that kube-proxy chose (IPCTNL_MSG_CT_NEW). IPVS changes only the tuple of the
 * answers (`ip_vs_update_conntrack()`), and the kernel does not count that as NAT.
 */
function connection(index: number): Uint8Array {
  const to = index % 4 === 0 ? VIP : OTHER;
  const mode = MODES[(index >> 2) % MODES.length];
  const client = `10.1.${index >> 14}.1` as Ip;
  const port = 1_024 + (index & 0x3fff);
  const protocol = index < UDP_FLOWS ? IPPROTO_UDP : IPPROTO_TCP;
  const established: Attribute = [
    CTA_PROTOINFO,
    [[CTA_PROTOINFO_TCP, [[1, Uint8Array.of(TCP_CONNTRACK_ESTABLISHED)]]]],
  ];
  const pod = ipToBytes(POD);
  const nat: Attribute = [
    CTA_NAT_DST,
    [
      [1, pod],
      [2, pod],
    ],
  ];
  const request: NetfilterRequest = {
    subsystem: NFNL_SUBSYS_CTNETLINK,
    type: 0,
    flags: NLM_F_CREATE | NLM_F_EXCL,
    family: AF_INET,
    attributes: [
      [CTA_TUPLE_ORIG, tuple(protocol, client, port, to, 80)],
      [CTA_TUPLE_REPLY, tuple(protocol, mode === 'ipvs' ? POD : to, 80, client, port)],
      [CTA_STATUS, IPS_SEEN_REPLY | IPS_ASSURED | IPS_CONFIRMED],
      [CTA_TIMEOUT, 3_600],
      ...(protocol === IPPROTO_TCP ? [established] : []),
      ...(mode === 'iptables' ? [nat] : []),
    ],
  };
  return encodeRequest(request, 1);
}

test('16,000 connections and UDP flows, made by iptables and IPVS, are counted without blocking the event loop', {
  skip: SKIP,
}, async () => {
  const socket = NetfilterSocket.open();
  for (let index = 0; index < CONNECTIONS; index += AT_ONCE) {
    const some = Array.from({ length: AT_ONCE }, (_, more) => connection(index + more));
    writeSync(socket.fd, Buffer.concat(some));
  }
  await socket.close();
  const { total, mostInOneTurn } = await countPerTurn(async (count) => {
    const vips = new Set([VIP]);
    vips.has = (ip) => {
      count();
      return ip === VIP;
    };
    const served = (all: number) => ((all / 4) * 3) / 4;
    assert.deepEqual(await countConnections(vips), {
      connections: served(CONNECTIONS - UDP_FLOWS),
      udpFlows: served(UDP_FLOWS),
    });
  });
  assert.ok(total >= (CONNECTIONS * 3) / 4, `${total} connections were looked up`);
  assert.ok(mostInOneTurn <= MOST_IN_ONE_TURN, `${mostInOneTurn} connections in one turn of the event loop`);
});
