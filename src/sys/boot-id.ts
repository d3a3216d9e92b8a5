import { readOrEmpty } from './files/read-or-empty.ts';

let cachedBootId: string | undefined;

/** The kernel's ID of this boot, as in `nodeInfo.bootID` of a Node; empty when it cannot be read. */
export function bootId(): string {
  cachedBootId ??= readOrEmpty('/proc/sys/kernel/random/boot_id').trim();
  return cachedBootId;
}
