import { release } from 'node:os';
import * as z from 'zod/mini';
import { errorText } from '../../lib/errors.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { bootId } from '../../sys/boot-id.ts';
import { readStateFile, replaceStateFileSync } from '../../sys/files/state-file.ts';
import { hasLbdTag } from '../host/nic-selection.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import { isAddressRequest } from '../netlink/netlink-requests.ts';
import type { KernelAddress, KernelRequest } from '../types.ts';
import type { RequestOutcome } from './netlink/rtnetlink.ts';

/** The first Linux that keeps IFA_PROTO: 5.18 (commit 47f0bd503210). */
const TAG_SINCE = { major: 5, minor: 18 };
/** More than a host can hold: a longer file is not from lbd. */
const FILE_BYTES_MAX = 4 << 20;
const RECORD = z.object({ bootId: z.string(), addresses: z.array(z.string()) });

/** After these errors the kernel may have the address: its answer got lost. */
const UNCERTAIN: ReadonlySet<string> = new Set([
  'EIO',
  'ENOBUFS',
  'ETIMEDOUT',
  'ECANCELED',
  'EMSGSIZE',
  'EPROTO',
]);

type Named = Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength'>;

export type OwnershipOptions = {
  /** Where lbd records its addresses on kernels without the tag. */
  readonly file: string;
  readonly logger: Logger;
  /** Whether the kernel keeps the tag; by default what its release says. */
  readonly kernelTags?: boolean;
};

/**
 * Tells lbd's addresses from all others (safety rule 5) by the kernel's tag. On kernels that keep no tag, lbd records each
 * address in a file before it adds it. The file counts for one boot, as the kernel's addresses do.
 *
 *   (none) ──claim()──► pending ──present()──► settled ──absent()──► (none)
 *                          └──refused(), removed()──► (none)
 *
 * `pending`: lbd asked the kernel for the address, and the kernel has not reported it yet. If it reports meanwhile that the
 * address is absent, that is older than the request. A record must go with its address: otherwise lbd would take an address
 * for its own that another program puts in the same place later.
 */
export class ManagedAddresses {
  readonly #options: OwnershipOptions;
  /** Whether this kernel keeps the tag. */
  readonly kernelTags: boolean;
  readonly #recorded: Set<AddressKey>;
  readonly #pending = new Map<AddressKey, 'new' | 'known'>();
  readonly #bootId: string;

  constructor(options: OwnershipOptions) {
    this.#options = options;
    this.kernelTags = options.kernelTags ?? keepsTags(release());
    this.#bootId = bootId();
    this.#recorded = this.kernelTags ? new Set() : this.#load();
  }

  isOurs(address: KernelAddress): boolean {
    return hasLbdTag(address) || this.#recorded.has(keyOf(address));
  }

  /**
   * Call it before `addresses` are added or renewed. Returns why new ones must not be added: lbd would not recognise an
   * address that it has not recorded.
   */
  claim(addresses: readonly Named[]): string | undefined {
    if (this.kernelTags) return undefined;
    const keys = addresses.map(keyOf);
    const added = keys.filter((key) => !this.#recorded.has(key));
    for (const key of keys) if (!this.#pending.has(key)) this.#pending.set(key, 'known');
    for (const key of added) this.#pending.set(key, 'new');
    for (const key of added) this.#recorded.add(key);
    const problem = added.length === 0 ? undefined : this.#save();
    if (problem !== undefined) this.#drop(added);
    return problem;
  }

  /** Whether the file has the address. Without tags of the kernel, nothing else shows that it is lbd's. */
  isRecorded(address: Named): boolean {
    return this.#recorded.has(keyOf(address));
  }

  /** The kernel's answers to all requests of one batch. For each address the last one counts: a batch may remove and add the same. */
  answered(outcomes: readonly RequestOutcome<KernelRequest>[]): void {
    if (this.kernelTags) return;
    const removed = new Map<AddressKey, Named>();
    const refused: Named[] = [];
    for (const outcome of outcomes) {
      const { request } = outcome;
      if (!isAddressRequest(request)) continue;
      if (!outcome.ok) {
        if (request.kind !== 'delete' && !UNCERTAIN.has(outcome.errno)) refused.push(request);
      } else if (request.kind === 'delete') removed.set(keyOf(request), request);
      else removed.delete(keyOf(request));
    }
    this.refused(refused);
    this.removed([...removed.values()]);
  }

  /** The kernel has these. */
  present(addresses: readonly Named[]): void {
    for (const address of addresses) this.#pending.delete(keyOf(address));
  }

  /** The kernel no longer has these. */
  absent(addresses: readonly Named[]): void {
    this.#forget(addresses.map(keyOf).filter((key) => !this.#pending.has(key)));
  }

  /** The kernel refused these. What it has in their place, if anything, is not lbd's. */
  refused(addresses: readonly Named[]): void {
    this.#forget(addresses.map(keyOf).filter((key) => this.#pending.get(key) === 'new'));
  }

  /** lbd removed these from the kernel. */
  removed(addresses: readonly Named[]): void {
    this.#forget(addresses.map(keyOf));
  }

  /** Call it at start, when `present` is all that the kernel has. */
  forgetAllBut(present: Iterable<Named>): void {
    const keys = new Set([...present].map(keyOf));
    this.#forget([...this.#recorded].filter((key) => !keys.has(key)));
  }

  #forget(keys: readonly AddressKey[]): void {
    if (!this.#drop(keys)) return;
    const problem = this.#save();
    if (problem !== undefined) this.#options.logger.warn({ error: problem }, 'address.record-failed');
  }

  /** Returns whether any was recorded. */
  #drop(keys: readonly AddressKey[]): boolean {
    let dropped = false;
    for (const key of keys) {
      this.#pending.delete(key);
      if (this.#recorded.delete(key)) dropped = true;
    }
    return dropped;
  }

  /** Without fsync: a power cut that loses the file also removes the addresses. */
  #save(): string | undefined {
    const { file } = this.#options;
    try {
      const record = { version: 1, bootId: this.#bootId, addresses: [...this.#recorded] };
      replaceStateFileSync(file, JSON.stringify(record));
      return undefined;
    } catch (error) {
      return `cannot record lbd's addresses in "${file}", which this kernel (${release()}) needs: ${errorText(error)}`;
    }
  }

  #load(): Set<AddressKey> {
    try {
      const { bootId, addresses } = RECORD.parse(
        JSON.parse(readStateFile(this.#options.file, FILE_BYTES_MAX)),
      );
      if (bootId === this.#bootId && bootId !== '') return new Set(addresses as AddressKey[]);
    } catch {
      // There is no file yet, or it is torn: lbd recognises none of its addresses in the kernel, and they expire.
    }
    return new Set();
  }
}

/** Without the peer, because lbd 0.1.0 gave its addresses none: each version finds in the file what the other one recorded. */
function keyOf({ ifIndex, ip, prefixLength }: Named): AddressKey {
  return addressKey({ ifIndex, ip, prefixLength });
}

function keepsTags(kernelRelease: string): boolean {
  const [major = 0, minor = 0] = kernelRelease.split('.').map((part) => Number.parseInt(part, 10));
  return major > TAG_SINCE.major || (major === TAG_SINCE.major && minor >= TAG_SINCE.minor);
}
