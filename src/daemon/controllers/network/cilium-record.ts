import { existsSync, rmSync } from 'node:fs';
import { hasCilium } from '../../../iface/host/ebpf-proxy.ts';
import type { Link } from '../../../iface/types.ts';
import { errorText } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant, NEVER } from '../../../lib/time.ts';
import { replaceStateFileSync } from '../../../sys/files/state-file.ts';

/** lbd forgets that this host runs Cilium if, at exit, Cilium's interface is absent and lbd has run for at least this long. */
export const FORGET_AFTER_MS = 600_000;

type Links = Iterable<Pick<Link, 'name'>>;

export type CiliumRecordOptions = {
  readonly directory: string;
  readonly links: () => Links;
  readonly now: () => Instant;
  readonly logger: Logger;
};

/**
 * Remembers across boots that this host runs Cilium. After a boot, the Cilium agent reads the NIC's addresses before it creates its
 * own interface. lbd may have to add VIPs during that time, when it cannot detect Cilium yet.
 */
export class CiliumRecord {
  readonly #options: CiliumRecordOptions;
  #isRecorded = false;
  #forgetAt: Instant = NEVER;

  constructor(options: CiliumRecordOptions) {
    this.#options = options;
  }

  /** Returns whether this host runs Cilium, now or according to the state file. Call this once the kernel's links are known. */
  start(): boolean {
    const { directory, links, now } = this.#options;
    this.#isRecorded = isCiliumRecorded(directory);
    this.#forgetAt = after(now(), FORGET_AFTER_MS);
    this.noteLinks(links());
    return this.#isRecorded;
  }

  noteLinks(links: Links): void {
    if (this.#isRecorded || !hasCilium(links)) return;
    this.#isRecorded = true;
    this.#change((file) => replaceStateFileSync(file, ''));
  }

  close(): void {
    const { links, now } = this.#options;
    if (now() >= this.#forgetAt && !hasCilium(links())) this.#change((file) => rmSync(file, { force: true }));
  }

  #change(write: (file: string) => void): void {
    const file = fileIn(this.#options.directory);
    try {
      write(file);
    } catch (error) {
      this.#options.logger.error({ file, error: errorText(error) }, 'state.write-failed');
    }
  }
}

export function isCiliumRecorded(stateDirectory: string): boolean {
  return existsSync(fileIn(stateDirectory));
}

function fileIn(stateDirectory: string): string {
  return `${stateDirectory}/cilium`;
}
