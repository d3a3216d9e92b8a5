import { release } from 'node:os';
import * as z from 'zod/mini';
import { errorText } from '../../lib/errors.ts';
import { isKernelAtLeast } from '../../lib/kernel-release.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { bootId } from '../../sys/boot-id.ts';
import { readStateFile, replaceStateFileSync } from '../../sys/files/state-file.ts';
import { hasLbdTag } from '../host/nic-selection.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import { isAddressRequest } from '../netlink/netlink-requests.ts';
import { isAnchor } from '../programming/anchor.ts';
import type { KernelAddress, KernelRequest } from '../types.ts';
import type { RequestOutcome } from './netlink/rtnetlink.ts';

/** The first Linux version that supports the IFA_PROTO tag on addresses (commit 47f0bd503210). */
const MIN_KERNEL = { major: 5, minor: 18 };
/** The size limit of the file that lists lbd's addresses. It is enough for the most VIPs that a host can hold. */
const MAX_FILE_BYTES = 4 << 20;
const RECORD_SCHEMA = z.object({ bootId: z.string(), addresses: z.array(z.string()) });

/** Errors that mean the kernel's response was lost, so the address may have been added. */
const LOST_RESPONSE_ERRORS: ReadonlySet<string> = new Set([
  'EIO',
  'ENOBUFS',
  'ETIMEDOUT',
  'ECANCELED',
  'EMSGSIZE',
  'EPROTO',
]);

type AddressId = Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength' | 'peer'>;

export type ManagedAddressesOptions = {
  /** The file in which lbd records its addresses on kernels without IFA_PROTO. */
  readonly file: string;
  readonly logger: Logger;
  /** Whether the kernel supports IFA_PROTO. By default, this is derived from its version. */
  readonly hasProtocolTags?: boolean;
};

/**
 * Distinguishes lbd's addresses from all others by their IFA_PROTO tag (safety rule 5). On kernels without the tag, lbd records each
 * address in a file before adding it. The file is valid for one boot, like the addresses.
 *
 *   (none) ──record()─► pending ──onPresent()──► confirmed ──onAbsent()──► (none)
 *                          └──onRejected(), onRemoved()──► (none)
 *
 * An address is pending until the kernel reports it. A removal that is reported meanwhile predates the request, and is ignored. A
 * record must not outlive its address, or lbd would mistake another program's identical address for its own.
 */
export class ManagedAddresses {
  readonly #options: ManagedAddressesOptions;
  readonly hasProtocolTags: boolean;
  readonly #recordedKeys: Set<AddressKey>;
  readonly #unconfirmed = new Map<AddressKey, 'new' | 'known'>();
  readonly #bootId: string;

  constructor(options: ManagedAddressesOptions) {
    this.#options = options;
    this.hasProtocolTags = options.hasProtocolTags ?? isKernelAtLeast(release(), MIN_KERNEL);
    this.#bootId = bootId();
    this.#recordedKeys = this.hasProtocolTags ? new Set() : this.#load();
  }

  isOurs(address: KernelAddress): boolean {
    return hasLbdTag(address) || this.#recordedKeys.has(keyOf(address));
  }

  /** Records `addresses` as lbd's own before they are added or renewed. If this returns an error, do not add the new addresses. */
  record(addresses: readonly AddressId[]): string | undefined {
    if (this.hasProtocolTags) return undefined;
    const keys = addresses.map(keyOf);
    const added = keys.filter((key) => !this.#recordedKeys.has(key));
    for (const key of keys) if (!this.#unconfirmed.has(key)) this.#unconfirmed.set(key, 'known');
    for (const key of added) this.#unconfirmed.set(key, 'new');
    for (const key of added) this.#recordedKeys.add(key);
    const problem = added.length === 0 ? undefined : this.#save();
    if (problem !== undefined) this.#forgetInMemory(added);
    return problem;
  }

  /** Whether the address is recorded as lbd's, which is the only way to recognise it on a kernel without IFA_PROTO. */
  isRecorded(address: AddressId): boolean {
    return this.#recordedKeys.has(keyOf(address));
  }

  /** Forgets the addresses that the kernel rejected or removed. An address that the same batch removed and added again stays recorded. */
  onResponses(outcomes: readonly RequestOutcome<KernelRequest>[]): void {
    if (this.hasProtocolTags) return;
    const removedByKey = new Map<AddressKey, AddressId>();
    const rejected: AddressId[] = [];
    for (const outcome of outcomes) {
      const { request } = outcome;
      if (!isAddressRequest(request)) continue;
      if (!outcome.ok) {
        if (request.kind !== 'delete' && !LOST_RESPONSE_ERRORS.has(outcome.errno)) rejected.push(request);
      } else if (request.kind === 'delete') removedByKey.set(keyOf(request), request);
      else removedByKey.delete(keyOf(request));
    }
    this.onRejected(rejected);
    this.onRemoved([...removedByKey.values()]);
  }

  /** Marks these addresses as confirmed by the kernel. From now on, a removal notification makes lbd forget the address. */
  onPresent(addresses: readonly AddressId[]): void {
    for (const address of addresses) this.#unconfirmed.delete(keyOf(address));
  }

  /** Forgets addresses that the kernel reported as removed, unless lbd has just requested to add them again. */
  onAbsent(addresses: readonly AddressId[]): void {
    this.#forget(addresses.map(keyOf).filter((key) => !this.#unconfirmed.has(key)));
  }

  /** Forgets new addresses that the kernel refused to add. If such an address already exists, it belongs to another program. */
  onRejected(addresses: readonly AddressId[]): void {
    this.#forget(addresses.map(keyOf).filter((key) => this.#unconfirmed.get(key) === 'new'));
  }

  onRemoved(addresses: readonly AddressId[]): void {
    this.#forget(addresses.map(keyOf));
  }

  /** Drops the records of addresses that no longer exist. Call at startup, with all of the kernel's addresses. */
  forgetAllBut(kernelAddresses: Iterable<AddressId>): void {
    const keys = new Set([...kernelAddresses].map(keyOf));
    this.#forget([...this.#recordedKeys].filter((key) => !keys.has(key)));
  }

  #forget(keys: readonly AddressKey[]): void {
    if (!this.#forgetInMemory(keys)) return;
    const problem = this.#save();
    if (problem !== undefined) this.#options.logger.warn({ error: problem }, 'address.record-failed');
  }

  /** Forgets these addresses without writing the file. Returns whether any of them was recorded. */
  #forgetInMemory(keys: readonly AddressKey[]): boolean {
    let dropped = false;
    for (const key of keys) {
      this.#unconfirmed.delete(key);
      if (this.#recordedKeys.delete(key)) dropped = true;
    }
    return dropped;
  }

  /** Saves the list of lbd's addresses, and returns any error. No fsync is needed, as a power failure also removes the addresses. */
  #save(): string | undefined {
    const { file } = this.#options;
    try {
      const record = { version: 1, bootId: this.#bootId, addresses: [...this.#recordedKeys] };
      replaceStateFileSync(file, JSON.stringify(record));
      return undefined;
    } catch (error) {
      return `cannot record lbd's addresses in "${file}", which this kernel (${release()}) needs: ${errorText(error)}`;
    }
  }

  #load(): Set<AddressKey> {
    try {
      const { bootId, addresses } = RECORD_SCHEMA.parse(
        JSON.parse(readStateFile(this.#options.file, MAX_FILE_BYTES)),
      );
      if (bootId === this.#bootId && bootId !== '') return new Set(addresses as AddressKey[]);
    } catch {
      // The file is missing or corrupt. lbd then recognises none of its addresses in the kernel, and they expire.
    }
    return new Set();
  }
}

/** An address's key in the state file. It omits a VIP's peer, which a stored entry may lack. Covers differ only in their peer. */
function keyOf({ ifIndex, ip, prefixLength, peer }: AddressId): AddressKey {
  return addressKey({ ifIndex, ip, prefixLength, peer: isAnchor({ ip }) ? peer : undefined });
}
