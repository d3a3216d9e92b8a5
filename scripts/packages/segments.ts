/**
 * Keeps Node's data and lbd's code in separate pages on arm64. The injection puts a segment with lbd's code behind Node's writable
 * segment, aligned only to 4 KiB. If they shared a larger page, the kernel would make the end of Node's data read-only.
 */

import { readFileSync, writeFileSync } from 'node:fs';
import { PF_W, PT_LOAD, segmentsOf, setMemorySize } from './elf.ts';

/** The largest page that an arm64 kernel may have. A Raspberry Pi 5 has 16 KiB. */
const PAGE_BYTES = 0x1_0000;

/** Call this before the injection. Rounding up to a page boundary is not enough, because the injection may move all segments by 4 KiB. */
export function addPadding(file: string): void {
  resizeData(file, PAGE_BYTES);
}

/** Call this after the injection. The padding becomes an unmapped gap in front of lbd's code. */
export function removePadding(file: string): void {
  resizeData(file, -PAGE_BYTES);
}

function resizeData(file: string, bytes: number): void {
  const elf = readFileSync(file);
  const data = segmentsOf(elf).findLast(({ type, flags }) => type === PT_LOAD && (flags & PF_W) !== 0);
  if (data === undefined) throw new Error(`${file} has no writable segment`);
  setMemorySize(elf, data, data.memorySize + bytes);
  writeFileSync(file, elf);
}
