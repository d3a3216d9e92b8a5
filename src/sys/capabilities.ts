import { readOrEmpty } from './files/read-or-empty.ts';

/** The capabilities that lbd requires, with their bit numbers from linux/capability.h. */
const REQUIRED_CAPABILITIES: readonly (readonly [name: string, bit: bigint])[] = [
  ['CAP_NET_ADMIN', 12n],
  ['CAP_NET_RAW', 13n],
];

/** The required capabilities that this process lacks; empty if unknown. `status` is the text of /proc/self/status (proc(5)). */
export function missingCapabilities(status = readOrEmpty('/proc/self/status')): readonly string[] {
  const text = /^CapEff:\s*([0-9a-f]{1,16})$/m.exec(status)?.[1];
  if (text === undefined) return [];
  const effective = BigInt(`0x${text}`);
  return REQUIRED_CAPABILITIES.filter(([, bit]) => ((effective >> bit) & 1n) === 0n).map(([name]) => name);
}
