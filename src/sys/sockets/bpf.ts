import { ByteWriter } from '../../lib/bytes.ts';

/** One instruction of a classic BPF socket filter (struct sock_filter, linux/filter.h; the kernel's filter.rst). */
export type Instruction = readonly [
  code: number,
  /** How many instructions to skip if the comparison is true, and if it is false. */
  jumpTrue: number,
  jumpFalse: number,
  operand: number,
];

/** BPF_LD | BPF_W | BPF_ABS: loads four bytes of the packet, in network order. */
export const LOAD_WORD = 0x20;
/** BPF_LD | BPF_H | BPF_ABS: loads two bytes of the packet, in network order. */
export const LOAD_HALF = 0x28;
/** BPF_LD | BPF_B | BPF_ABS: loads one byte of the packet. */
export const LOAD_BYTE = 0x30;
/** BPF_LDX | BPF_B | BPF_MSH: loads the length of the IPv4 header at this offset into the index register. */
export const INDEX_IP_HEADER = 0xb1;
/** BPF_LD | BPF_H | BPF_IND: loads two bytes from the offset plus the index register. */
export const LOAD_HALF_INDEXED = 0x48;
/** BPF_LD | BPF_W | BPF_LEN: loads the length of the packet. */
export const LOAD_LENGTH = 0x80;
/** BPF_MISC | BPF_TAX: copies the accumulator to the index register. */
export const TO_INDEX = 0x07;
/** BPF_JMP | BPF_JEQ | BPF_K: tests whether the accumulator equals the operand. */
export const JUMP_EQUAL = 0x15;
/** BPF_JMP | BPF_JEQ | BPF_X: tests whether the accumulator equals the index register. */
export const JUMP_EQUAL_INDEX = 0x1d;
/** BPF_JMP | BPF_JGE | BPF_K: tests whether the accumulator is at least the operand. */
export const JUMP_AT_LEAST = 0x35;
/** BPF_JMP | BPF_JSET | BPF_K: tests whether the accumulator has any of the operand's bits. */
export const JUMP_SET = 0x45;
/** BPF_RET | BPF_K: ends the program. The operand is the number of bytes of the packet to keep. */
export const RETURN = 0x06;
export const KEEP_ALL = 0xffff_ffff;
export const DROP = 0;
/** SKF_AD_OFF + SKF_AD_PKTTYPE: a load from this offset returns the frame's packet type, one of PACKET_*. */
export const PACKET_TYPE = 0xffff_f000 + 4;

/** Encodes a program for `RawSocket.attachFilter()`. */
export function assemble(program: readonly Instruction[]): Uint8Array {
  const writer = new ByteWriter(program.length * 8);
  for (const [code, jumpTrue, jumpFalse, operand] of program) {
    writer.u16Host(code).u8(jumpTrue).u8(jumpFalse).u32Host(operand);
  }
  return writer.finish();
}
