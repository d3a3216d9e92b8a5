import { isSameList } from '../../lib/comparison.ts';
import type { Ip } from '../../lib/ip.ts';
import { ipSchema, validItems } from '../../lib/state-schemas.ts';
import { SETS } from '../../placement/facts/facts.ts';
import { readRuntimeFile, writeRuntimeFile } from '../../sys/files/runtime-file.ts';

/** One more than fits into gossip. As there, a list that has overflowed stands for all VIPs. */
export const MAX_SAVED_UNREADY_VIPS = SETS.unreadyVips.max + 1;

/**
 * Passes the VIPs for which kube-proxy is not ready to the next lbd process. If a restarted host assumed that their checks pass, other
 * hosts on which they fail too would give these VIPs up.
 */
export class SavedUnreadyVips {
  readonly #file: string | undefined;
  #inFile: readonly Ip[];
  #inherited: readonly Ip[];

  constructor(file: string | undefined) {
    this.#file = file;
    this.#inFile = validItems(ipSchema, MAX_SAVED_UNREADY_VIPS, file && readRuntimeFile(file));
    this.#inherited = this.#inFile;
  }

  /** The list of the previous process, until `dropInherited()`. */
  get inherited(): readonly Ip[] {
    return this.#inherited;
  }

  wasUnready(ip: Ip): boolean {
    return this.#inherited.length === MAX_SAVED_UNREADY_VIPS || this.#inherited.includes(ip);
  }

  dropInherited(): void {
    this.#inherited = [];
  }

  save(unready: readonly Ip[]): void {
    const ips = unready.slice(0, MAX_SAVED_UNREADY_VIPS);
    if (this.#file === undefined || isSameList(ips, this.#inFile)) return;
    this.#inFile = ips;
    writeRuntimeFile(this.#file, ips);
  }
}
