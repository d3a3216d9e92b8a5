import type { Logger } from '../../lib/log/logger.ts';
import type { StoreUsage } from '../../sys/systemd-store.ts';
import { type ProblemArguments, problem } from '../messages/problems/problem.ts';
import type { Problem } from '../types.ts';
import type { Controller } from './controller.ts';
import type { DescriptorStore } from './descriptors.ts';

/** How long to wait before checking systemd's descriptor store, so that one query covers all sockets stored at startup. */
export const VERIFY_DELAY_MS = 1_000;
/** Retry interval while systemd lacks some of lbd's sockets or does not respond. Long, because each denied attempt is logged. */
export const RETRY_MS = 300_000;

/**
 * Checks that systemd's file descriptor store has the sockets that lbd sent, because sd_notify has no reply. systemd drops a
 * descriptor if the store is full or disabled (service_add_fd_store). If SELinux denies systemd the socket, the kernel truncates the
 * message, and systemd ignores it (manager_dispatch_notify_fd).
 *
 * lbd resends missing sockets; systemd ignores duplicates. So a fix needs no restart, which would remove lbd's nftables tables.
 */
export class VerifiedStore implements DescriptorStore, Controller {
  readonly descriptors: ReadonlyMap<string, number>;
  readonly #store: DescriptorStore;
  readonly #logger: Pick<Logger, 'problemsChanged'>;
  readonly #queryUsage: (() => Promise<StoreUsage | undefined>) | undefined;
  /** The descriptors that systemd should have, by name. The value is undefined for one inherited from systemd, which needs no resending. */
  readonly #expectedDescriptors: Map<string, number | undefined>;
  readonly #isOptional = new Map<string, (() => boolean) | undefined>();
  #verifyTimer: NodeJS.Timeout | undefined;
  #isClosed = false;
  #loss: ProblemArguments<'sockets-not-stored'> | undefined;

  /** `queryUsage` asks systemd how many descriptors it stores. It is undefined if lbd does not run under systemd. */
  constructor(
    store: DescriptorStore,
    queryUsage: (() => Promise<StoreUsage | undefined>) | undefined,
    logger: Pick<Logger, 'problemsChanged'>,
  ) {
    this.#store = store;
    this.#logger = logger;
    this.#queryUsage = queryUsage;
    this.descriptors = store.descriptors;
    this.#expectedDescriptors = new Map(store.descriptors.keys().map((name) => [name, undefined]));
  }

  readonly keep = (name: string, fd: number, isOptional?: () => boolean): void => {
    this.#store.keep(name, fd);
    this.#isOptional.set(name, isOptional);
    this.#expectedDescriptors.set(name, fd);
    this.#scheduleVerify(VERIFY_DELAY_MS);
  };

  readonly drop = (name: string): void => {
    this.#store.drop(name);
    this.#expectedDescriptors.delete(name);
    this.#isOptional.delete(name);
    if (this.#verifyTimer !== undefined) this.#scheduleVerify(VERIFY_DELAY_MS);
  };

  /** True if systemd lacks some sockets, so that their nftables tables will vanish when this process exits. */
  get hasMissingSockets(): boolean {
    return this.#loss !== undefined;
  }

  problems(): readonly Problem[] {
    return this.#loss === undefined ? [] : [problem('sockets-not-stored', this.#loss)];
  }

  /** Stops checking and resending. Call this before the stored sockets are closed, because their descriptor numbers may be reused. */
  quiesce(): void {
    this.#isClosed = true;
    clearTimeout(this.#verifyTimer);
    this.#verifyTimer = undefined;
  }

  #scheduleVerify(delayMs: number, shouldResend = false): void {
    if (this.#queryUsage === undefined || this.#isClosed) return;
    clearTimeout(this.#verifyTimer);
    this.#verifyTimer = setTimeout(() => void this.#verify(shouldResend), delayMs).unref();
  }

  async #verify(shouldResend: boolean): Promise<void> {
    const timer = this.#verifyTimer;
    if (shouldResend)
      for (const [name, fd] of this.#expectedDescriptors) if (fd !== undefined) this.#store.keep(name, fd);
    const usage = await this.#queryUsage?.();
    // A descriptor was stored or dropped during the query, so the result is outdated. A new check is already scheduled.
    if (this.#verifyTimer !== timer) return;
    this.#verifyTimer = undefined;
    if (usage === undefined) return this.#scheduleVerify(RETRY_MS, this.hasMissingSockets);
    if (usage.count >= this.#expectedDescriptors.size) {
      this.#loss = undefined;
      return;
    }
    // Sockets are missing. Resend them once before warning: the first message may have found systemd's queue full.
    if (!shouldResend) return this.#scheduleVerify(0, true);
    this.#loss = this.#lossOf(usage);
    this.#logger.problemsChanged();
    this.#scheduleVerify(RETRY_MS, true);
  }

  /** systemd only counts its descriptors. In a full store, an optional one may have taken the place of a required one. */
  #lossOf(usage: StoreUsage): ProblemArguments<'sockets-not-stored'> | undefined {
    const { count, max } = usage;
    const names = [...this.#expectedDescriptors.keys()];
    const required = names.filter((name) => this.#isOptional.get(name)?.() !== true).length;
    const mayLackRequired = count < required || (required > 0 && count >= max);
    return mayLackRequired ? { count, expected: names.length, cause: causeOf(usage) } : undefined;
  }
}

function causeOf({ count, max }: StoreUsage): string {
  return count >= max
    ? `the unit has FileDescriptorStoreMax=${max}`
    : 'SELinux or another security module may deny it access, as the stock policy of RHEL, Rocky Linux and Fedora does';
}
