/** A host with the gate in the kernel, and the packets of its clients and servers. */

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { MAP_SPECS } from '../../../../src/features/ebpf/gate-maps.ts';
import type { TrackedPorts } from '../../../../src/features/ebpf/protocol.ts';
import type { Family, Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { ACK, frameOf, type IpFields, ipPacket, loadGate, NIC, SYN, tcpHeader } from './packets.ts';

export const ADDRESSES = {
  v4: { vip: '192.0.2.200' as Ip, client: '198.51.100.7' as Ip, stranger: '198.51.100.135' as Ip },
  v6: { vip: '2001:db8::200' as Ip, client: '2001:db8:1::7' as Ip, stranger: '2001:db8:1::87' as Ip },
};
/** The first sequence number of each connection. The following ones wrap around. */
export const ISN = 0xffff_fff0;
export const FAR = 2 ** 30;

type Tracked = Partial<TrackedPorts['services'][number]>;
type Segment = Partial<IpFields> & { readonly offset?: number; readonly port?: number };

/** A host that has acquired a VIP from another host. A connection is named by the client's port. */
export function host(t: TestContext, family: Family, first: Tracked = { owner: 'self' }) {
  const gate = loadGate(t);
  const { vip, client } = ADDRESSES[family];
  const track = (fields: Tracked) =>
    gate.state.apply({
      tracked: { services: [{ vip, ports: [80, 443], isHeld: false, ...fields }], isComplete: true },
    });
  track(first);
  gate.state.apply({ movedVips: [{ ip: vip, ifIndex: NIC }] });
  const frame = (
    clientPort: number,
    flags: number,
    { offset = flags & SYN ? 0 : 1, port = 80, ...ip }: Segment = {},
  ) => frameOf(ipPacket({ from: client, to: vip, ...ip }, tcpHeader(clientPort, port, ISN + offset, flags)));
  const send = (...segment: Parameters<typeof frame>) => gate.run(frame(...segment));
  const mapOf = (name: keyof typeof MAP_SPECS) =>
    gate.state.maps[Object.keys(MAP_SPECS).indexOf(name)] ?? assert.fail(name);
  return {
    ...gate,
    track,
    frame,
    send,
    /** Sends a packet of the server. The client always acknowledges the sequence number 0. */
    reply(clientPort: number, flags: number, { from = vip, sequence = 0, offset = 1 } = {}) {
      const header = tcpHeader(
        from === vip ? 80 : 8080,
        clientPort,
        sequence,
        flags,
        flags & ACK ? ISN + offset : FAR,
      );
      assert.equal(gate.run(frameOf(ipPacket({ from, to: client }, header)), 'egress'), 'cilium');
    },
    mapOf,
    sizeOf: (name: keyof typeof MAP_SPECS) => mapOf(name).entries().toArray().length,
    open: (clientPort: number, fields?: Segment) =>
      `${send(clientPort, SYN, fields)} ${send(clientPort, ACK, fields)}`,
    redirect: (...ports: number[]) => gate.state.apply({ redirects: ports.map((port) => ({ vip, port })) }),
    counts: () => runAllSteps(gate.state.count(new Set([vip]))),
    tooBig(clientPort: number, to = vip, header = family === 'v4' ? [3, 4] : [2, 0]) {
      const quoted = ipPacket({ from: vip, to: client }, tcpHeader(80, clientPort, 0, ACK).subarray(0, 8));
      const ip = { from: ADDRESSES[family].stranger, to, protocol: family === 'v4' ? 1 : 58 };
      return gate.run(frameOf(ipPacket(ip, Uint8Array.of(...header, 0, 0, 0, 0, 5, 0, ...quoted))));
    },
  };
}

/** Sends packets with these flags from each of `count` IPv4 clients. */
export function flood(gate: ReturnType<typeof host>, count: number, ...flags: number[]): void {
  const frames = flags.map((each) => gate.frame(9, each));
  for (let client = 0; client < count; client++)
    for (const frame of frames) {
      frame.writeUInt32BE(0x0a00_0000 + client, 26);
      gate.run(frame);
    }
}
