import type { ExternalIpamConfig } from '../../../config/types.ts';
import { IpamView } from '../../../ipam/external/external-view.ts';
import {
  type IpamChanges,
  type ReconcileInput,
  reconcile,
  withoutChanged,
} from '../../../ipam/external/reconcile.ts';
import type {
  IpamClient,
  IpamContent,
  IpamPool,
  IpamRecord,
  WantedRecord,
} from '../../../ipam/external/types.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, exponentialBackoffMs, type Instant } from '../../../lib/time.ts';
import { runInSlices } from '../../../sys/in-turns.ts';

/**
 * Keeps one register equal to the Services:
 *
 *   waiting ──a minute, or a Service that needs a record──► reading ──► writing what differs ──► reading …
 *      ▲                                                       ├──nothing differs──► waiting
 *      └───────────────────pause, longer each time─────────────┴──failed
 *
 * Allocation relies only on what was read. So a record counts once the register lists it.
 */

const EVERY_MS = 60_000;
/** Services get the addresses of these records while the next ones are made. */
export const MADE_AT_ONCE = 250;
/** Records changed, and deleted, before lbd looks again for Services that need one: these take a request or two each. */
export const CHANGED_AT_ONCE = 50;
const RETRY_FIRST_MS = 1_000;
const RETRY_LAST_MS = 60_000;
/** How long an address is left out after the register refused a record of it, and a record stays that it did not delete. */
const REFUSED_MS = 10 * 60_000;
/** A Service waits for its record. So lbd asks again at each regular comparison. */
const SERVICE_REFUSED_MS = EVERY_MS - 10_000;

/** Answers by HTTP that are about the token or the load of the register. Any other failure may be of one record, as in a validator. */
const ABOUT_ALL: readonly unknown[] = [401, 403, 429, 503];

export type RegisterLoopOptions = {
  readonly config: ExternalIpamConfig;
  readonly client: IpamClient;
  readonly pools: () => readonly IpamPool[];
  readonly wanted: () => ReadonlyMap<Ip, WantedRecord>;
  readonly exists: (service: ServiceKey) => boolean;
  readonly keepMs: (ip: Ip) => number | undefined;
  readonly quotaOf?: ReconcileInput['quotaOf'];
  /** This host is still the allocator. */
  readonly mayWrite: () => boolean;
  /** Whether the list of Services is doubted. */
  readonly isDoubted: () => boolean;
  /** Allocation may give another result now. */
  readonly onChange: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
  /** For tests. */
  readonly retryFirstMs?: number;
};

/** What a register refused to write. It concerns one address, one Service or one record; all others go on. */
type Refused = { readonly reason: string; readonly until: Instant };

const refusedAddress = (ip: Ip) => `refuses a record of ${ip}`;
const refusedService = (service: ServiceKey) => `refuses a record for ${service}`;
const refusedDeletion = ({ ip, id }: IpamRecord) => `refuses to delete its record ${id} of ${ip}`;

export class RegisterLoop {
  readonly #options: RegisterLoopOptions;
  #view: IpamView | undefined;
  #populated: IpamContent['populated'] = [];
  #readAt: Instant | undefined;
  /** By what the register refused. Bounded by what lbd asked for within `REFUSED_MS`. */
  readonly #refused = new Map<string, Refused>();
  #leftSince: ReadonlyMap<string, Instant> = new Map();
  /** What the last cycle wrote: the register must list it by now. */
  #written: ReadonlySet<string> = new Set();
  #failures = 0;
  #error: string | undefined;
  #timer: NodeJS.Timeout | undefined;
  #isRunning = false;
  #isClosed = false;

  constructor(options: RegisterLoopOptions) {
    this.#options = options;
  }

  get view(): IpamView | undefined {
    return this.#view;
  }

  /** When lbd last read the register; undefined: never. */
  get readAt(): Instant | undefined {
    return this.#readAt;
  }

  /** Ranges that the register has as a whole. The same array while that does not change. */
  get populated(): IpamContent['populated'] {
    return this.#populated;
  }

  /** Whether lbd reads or writes the register now. */
  get isRunning(): boolean {
    return this.#isRunning;
  }

  /** Why the last attempt failed. */
  get error(): string | undefined {
    return this.#error;
  }

  /** What the register refused lately: "takes no record of 192.0.2.1: …". */
  refused(): readonly string[] {
    return [...this.#refused].map(([what, { reason }]) => `${what}: ${reason}`);
  }

  /** Why the register takes no record for a Service, whichever address it has. */
  refusalFor(service: ServiceKey): string | undefined {
    return this.#refused.get(refusedService(service))?.reason;
  }

  /** Looks at once if a Service waits for a record. After a failure, the pause goes on. */
  schedule(): void {
    if (this.#isRunning || this.#isClosed || this.#failures > 0) return;
    // Begin only for a record that a cycle can write. Cycles would never end while a Service waits for something else.
    const needsRecord = (request: WantedRecord) =>
      !request.isInUse &&
      request.isReady &&
      request.pool !== undefined &&
      !this.#isRefused(request) &&
      this.#view?.needsRecord(request.ip, request.service) === true;
    if (this.#view === undefined || this.#options.wanted().values().some(needsRecord)) void this.#run();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#options.client.close();
  }

  async #run(): Promise<void> {
    const { logger, config, onChange, mayWrite } = this.#options;
    this.#isRunning = true;
    clearTimeout(this.#timer);
    let pauseMs = EVERY_MS;
    try {
      while (!this.#isClosed && mayWrite() && (await this.#cycle()));
      if (this.#error !== undefined) logger.info({ register: config.name }, 'register.answers');
      this.#failures = 0;
      this.#error = undefined;
    } catch (error) {
      if (!(error instanceof LbdError)) throw error;
      this.#failures++;
      this.#written = new Set();
      pauseMs = exponentialBackoffMs(
        this.#failures,
        this.#options.retryFirstMs ?? RETRY_FIRST_MS,
        RETRY_LAST_MS,
      );
      if (!this.#isClosed && this.#error !== errorText(error))
        logger.warn({ register: config.name, error: errorText(error) }, 'register.failed');
      this.#error = errorText(error);
    }
    this.#isRunning = false;
    if (this.#isClosed) return;
    this.#timer = setTimeout(() => void this.#run(), pauseMs);
    onChange();
  }

  /** Reads the register and writes what differs. Returns whether anything differed. */
  async #cycle(): Promise<boolean> {
    const { client, pools, mayWrite, onChange, now } = this.#options;
    const content = await client.read(pools());
    this.#readAt = now();
    if (this.#isClosed || !mayWrite()) return false;
    const changes = await runInSlices(this.#compare(content));
    if (this.#isClosed || !mayWrite()) return false;
    if (changes === undefined) return true;
    onChange();
    const writing = new Set(textsOf(changes));
    const lost = [...writing].find((text) => this.#written.has(text));
    if (lost !== undefined) {
      const { name } = this.#options.config;
      const message = `${name} accepted this change, but does not list it: ${lost}`;
      throw new LbdError('register.not-kept', message, { fields: { name } });
    }
    this.#written = writing;
    await this.#write(changes);
    return writing.size > 0;
  }

  /**
   * Takes what the register has, and finds what to change there. Undefined: Services got other addresses meanwhile, so that a record
   * which would be changed may be in use.
   */
  *#compare(content: IpamContent): Generator<undefined, IpamChanges | undefined> {
    const { config, wanted, exists, keepMs, quotaOf, isDoubted, now } = this.#options;
    for (const [what, { until }] of this.#refused) if (now() >= until) this.#refused.delete(what);
    const requests = wanted();
    yield;
    const all = yield* reconcile({
      wanted: requests,
      records: content.records,
      unusedSince: this.#leftSince,
      now: now(),
      mayRemove: !isDoubted(),
      isRefused: (request) => this.#isRefused(request),
      isDeletionRefused: (record) => this.#refused.has(refusedDeletion(record)),
      keepMs,
      quotaOf,
      exists,
    });
    // Namespaces take turns, so that one with many changes does not delay the others.
    const changes = {
      ...all,
      create: fairOrder(all.create, ({ service }) => namespaceOf(service)).slice(0, MADE_AT_ONCE),
      update: fairOrder(all.update, ({ wanted }) => namespaceOf(wanted.service)).slice(0, CHANGED_AT_ONCE),
      remove: all.remove.slice(0, CHANGED_AT_ONCE),
    };
    const refusalOf = (ip: Ip) => this.#refused.get(refusedAddress(ip))?.reason;
    const left = withoutChanged(content, changes);
    const view = yield* IpamView.of({ name: config.name, content: left, refusalOf, exists });
    yield;
    const changed = [...changes.update.map(({ record }) => record), ...changes.remove];
    const latest = changed.length === 0 ? requests : wanted();
    if (changed.some(({ ip }) => latest.get(ip)?.service !== requests.get(ip)?.service)) return undefined;
    this.#leftSince = changes.unusedSince;
    this.#view = view;
    if (JSON.stringify(content.populated) !== JSON.stringify(this.#populated))
      this.#populated = content.populated;
    return changes;
  }

  async #write({ create, update, remove }: IpamChanges): Promise<void> {
    const { client, mayWrite, isDoubted, now } = this.#options;
    const refuse = (what: string, reason: string | undefined, forMs = REFUSED_MS) => {
      if (reason !== undefined) this.#refused.set(what, { reason, until: after(now(), forMs) });
    };
    for (const { ip, service, reason, isAboutAddress } of await client.create(create)) {
      if (isAboutAddress) refuse(refusedAddress(ip), reason);
      else refuse(refusedService(service), reason, SERVICE_REFUSED_MS);
    }
    for (const { record, wanted } of update)
      if (mayWrite()) refuse(refusedAddress(record.ip), await refusalOf(client.update(record, wanted)));
    for (const record of remove)
      if (mayWrite() && !isDoubted()) refuse(refusedDeletion(record), await refusalOf(client.remove(record)));
  }

  #isRefused({ ip, service }: WantedRecord): boolean {
    return this.#refused.has(refusedAddress(ip)) || this.#refused.has(refusedService(service));
  }
}

/** Why the register did not change one record, also if it failed at that: the same may happen each time. */
async function refusalOf(change: Promise<string | undefined>): Promise<string | undefined> {
  try {
    return await change;
  } catch (error) {
    const status = error instanceof LbdError ? error.fields['status'] : undefined;
    if (status === undefined || ABOUT_ALL.includes(status)) throw error;
    return errorText(error);
  }
}

function textsOf({ create, update, remove }: IpamChanges): readonly string[] {
  const textOf = ({ ip, service, hostName }: WantedRecord) =>
    `${ip} for ${service}${hostName === undefined ? '' : ` with the host name ${hostName}`}`;
  return [
    ...create.map(textOf),
    ...update.map(({ wanted }) => textOf(wanted)),
    ...remove.map(({ ip, id }) => `the deletion of record ${id} of ${ip}`),
  ];
}
