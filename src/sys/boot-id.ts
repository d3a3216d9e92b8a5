import { readFileSync } from 'node:fs';

let cachedBootId: string | undefined;

/** The kernel's ID of this boot, as in `nodeInfo.bootID` of a Node; empty when it cannot be read. */
export function bootId(): string {
  cachedBootId ??= readBootId();
  return cachedBootId;
}

function readBootId(): string {
  try {
    return readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  } catch {
    return '';
  }
}
