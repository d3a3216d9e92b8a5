/** Reads which schedulers IPVS uses on this host. */

import { closeSync, openSync, readSync } from 'node:fs';
import { after, type Instant, instant } from '../../../lib/time.ts';

/** The table may have thousands of Services, but kube-proxy gives them all the same scheduler. So its beginning is enough. */
const MAX_BYTES = 4_096;
const REREAD_AFTER_MS = 5_000;
/** Such as `TCP  0A4D00C8:0050 rr ` (ip_vs_info_seq_show in net/netfilter/ipvs/ip_vs_ctl.c). */
const SERVICE_LINE = /^(?:TCP|UDP|SCTP) +\S+ (\w+)\s/gm;

/** The returned function is cheap to call, and never throws. Its result is empty if IPVS is not loaded, or has no Service. */
export function ipvsSchedulerReader(now: () => Instant, file = '/proc/net/ip_vs'): () => readonly string[] {
  let schedulers: readonly string[] = [];
  let rereadAt = instant(0);
  return () => {
    if (now() < rereadAt) return schedulers;
    rereadAt = after(now(), REREAD_AFTER_MS);
    const lines = readBeginning(file).matchAll(SERVICE_LINE);
    schedulers = [...new Set(lines.flatMap((line) => line.slice(1)))];
    return schedulers;
  };
}

function readBeginning(file: string): string {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    const buffer = Buffer.alloc(MAX_BYTES);
    return buffer.toString('latin1', 0, readSync(descriptor, buffer));
  } catch {
    return '';
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}
