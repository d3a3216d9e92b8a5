/** Crafts Ethernet frames, and runs the gate on them in the kernel without attaching it. */

import { closeSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { EGRESS_INSTRUCTIONS, INSTRUCTIONS } from '../../../../src/features/ebpf/gate.bpf.ts';
import { GateState } from '../../../../src/features/ebpf/io/gate-state.ts';
import { ByteWriter } from '../../../../src/lib/bytes.ts';
import { familyOf, type Ip, ipToBytes } from '../../../../src/lib/ip.ts';
import { bpf, loadProgram } from '../../../../src/sys/ebpf.ts';

const BPF_PROG_TEST_RUN = 10;
const VERDICTS: Readonly<Record<number, string>> = { [-1]: 'cilium', 0: 'stack' };
/** Test packets arrive on the loopback link, whose MAC is all zeros. */
export const NIC = 1;
export const START_S = 1_000;
export const [FIN, SYN, RST, ACK] = [0x01, 0x02, 0x04, 0x10];

export type IpFields = {
  readonly from: Ip;
  readonly to: Ip;
  readonly protocol?: number;
  readonly ttl?: number;
  /** IPv4 only, like the next two: the flags and the fragment offset. */
  readonly fragment?: number;
  readonly id?: number;
  readonly optionWords?: number;
};

export function ipPacket(fields: IpFields, payload: Uint8Array): Uint8Array {
  const { from, to, protocol = 6, ttl = 64, fragment = 0, id = 0, optionWords = 0 } = fields;
  const packet = new ByteWriter();
  if (familyOf(to) === 'v6') packet.u32(0x6000_0000).u16(payload.length).u8(protocol).u8(ttl);
  else
    packet
      .u8(0x45 + optionWords)
      .u8(0)
      .u16(20 + 4 * optionWords + payload.length)
      .u16(id)
      .u16(fragment)
      .u8(ttl)
      .u8(protocol)
      .u16(0);
  return packet
    .bytes(ipToBytes(from))
    .bytes(ipToBytes(to))
    .zeros(4 * optionWords)
    .bytes(payload)
    .finish();
}

export function tcpHeader(
  fromPort: number,
  toPort: number,
  sequence: number,
  flags: number,
  acknowledgement = 0,
): Uint8Array {
  return new ByteWriter(20)
    .u16(fromPort)
    .u16(toPort)
    .u32(sequence >>> 0)
    .u32(acknowledgement >>> 0)
    .u8(0x50)
    .u8(flags)
    .zeros(6)
    .finish();
}

export function frameOf(packet: Uint8Array): Buffer {
  const etherType = packet[0] === 0x60 ? [0x86, 0xdd] : [0x08, 0x00];
  return Buffer.concat([new Uint8Array(12), Uint8Array.from(etherType), packet]);
}

export function loadGate(t: TestContext) {
  const state = GateState.create(START_S);
  const programs = {
    ingress: loadProgram('lbd_gate', INSTRUCTIONS, state.maps),
    egress: loadProgram('lbd_replies', EGRESS_INSTRUCTIONS, state.maps),
  };
  t.after(() => {
    for (const program of Object.values(programs)) closeSync(program);
    state.close();
  });
  const [outputs, context] = [Buffer.alloc(128), Buffer.alloc(256)];
  return {
    state,
    /** Returns who gets the frame. */
    run(frame: Uint8Array, hook: keyof typeof programs = 'ingress'): string | undefined {
      bpf(
        BPF_PROG_TEST_RUN,
        { 0: programs[hook], 8: frame.length, 16: frame, 44: context.length, 56: context },
        outputs.fill(0),
      );
      return VERDICTS[outputs.readInt32LE(4)];
    },
    lastMark: () => context.readUInt32LE(8),
  };
}

export const NO_EBPF: string | false = process.getuid?.() !== 0 && 'needs real root, to load eBPF programs';
