import * as z from 'zod/mini';
import type { Config, NamedRange, PoolConfig } from '../../../config/types.ts';
import { type FormerRangeInputs, FormerRanges, type OutOfPoolVip } from '../../../ipam/former-ranges.ts';
import { isInPool, locateWithCurrentPrefix, type Pools } from '../../../ipam/pools.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import type { SourceSpan } from '../../../lib/allocated-message.ts';
import { compareIps, familyOf, type Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { ipSchema, validItems } from '../../../lib/state-schemas.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { recordText, StateRecord } from '../../../sys/files/state-record.ts';

/** The most pool ranges read from `pool-ranges.json`: more than any configuration can have. */
const MAX_SAVED_RANGES = 100_000;
const MAX_FILE_BYTES = 16 * 1_024 * 1_024;

const RANGE_SCHEMA = z.object({ pool: z.string(), first: ipSchema, last: ipSchema });

export type PoolHistoryOptions = {
  readonly config: Pick<Config, 'pools' | 'state'>;
  readonly logger: Logger;
  /** Called when the list of removed pool ranges that Services still use has changed. */
  readonly onChange: () => void;
  /** Called when a removed pool range may have expired, so that `observe()` must run again. */
  readonly onDue: () => void;
};

/**
 * Remembers removed pool ranges that Services still use, in `pool-ranges.json`. After a restart, lbd needs these ranges before it has
 * listed the Services: to adopt its VIPs, and to gossip which NICs it uses.
 */
export class PoolHistory {
  readonly #ranges: FormerRanges;
  readonly #stateFile: StateRecord<ReturnType<FormerRanges['saved']>>;
  readonly #expiryTimer: DeadlineTimer;
  readonly #onChange: () => void;
  #savedText: string;

  constructor({ config, logger, onChange, onDue }: PoolHistoryOptions) {
    this.#stateFile = new StateRecord({
      directory: config.state.directory,
      name: 'pool-ranges',
      maxBytes: MAX_FILE_BYTES,
      read: ({ current, former }) => ({ current: parseRanges(current), former: parseRanges(former) }),
      text: () => recordText(this.#ranges.saved()),
      isWrittenAtOnce: true,
      logger,
    });
    const saved = this.#stateFile.load();
    this.#savedText = JSON.stringify(saved ?? { current: [], former: [] });
    this.#ranges = new FormerRanges(config.pools, saved);
    this.#expiryTimer = new DeadlineTimer(onDue);
    this.#onChange = onChange;
  }

  get formerRanges(): readonly NamedRange[] {
    return this.#ranges.list;
  }

  spanOf(ip: Ip): SourceSpan | undefined {
    return this.#ranges.spanOf(ip);
  }

  /** Writes the pool ranges to disk if they have changed. Call this only once the state directory exists and is locked. */
  save(): void {
    const text = JSON.stringify(this.#ranges.saved());
    if (text !== this.#savedText) this.#stateFile.changed();
    this.#savedText = text;
  }

  setPools(pools: readonly PoolConfig[]): void {
    this.#ranges.setPools(pools);
    this.save();
  }

  observe(observation: FormerRangeInputs): void {
    const before = this.formerRanges;
    this.#ranges.observe(observation);
    this.#expiryTimer.set(this.#ranges.deadline());
    if (this.formerRanges === before) return;
    this.save();
    this.#onChange();
  }

  close(): Promise<void> {
    this.#expiryTimer.close();
    return this.#stateFile.close();
  }
}

function parseRanges(stored: unknown): readonly NamedRange[] {
  return validItems(RANGE_SCHEMA, MAX_SAVED_RANGES, stored).filter(
    ({ first, last }) => familyOf(first) === familyOf(last) && compareIps(first, last) <= 0,
  );
}

/** The VIPs of Services that lie outside all `pools`. */
export function outOfPoolVips(
  allocations: readonly Allocation[],
  services: ReadonlyMap<ServiceKey, Service>,
  pools: Pools,
): readonly OutOfPoolVip[] {
  const vips: OutOfPoolVip[] = [];
  for (const allocation of allocations) {
    if (allocation.kind === 'release' || allocation.kind === 'refused') continue;
    if (allocation.kind === 'settled' && allocation.foreign.length === 0) continue;
    const service = services.get(allocation.service);
    for (const ip of allocation.kind === 'settled' ? allocation.addresses : allocation.current)
      if (service !== undefined && !isInPool(locateWithCurrentPrefix(pools, ip))) vips.push({ ip, service });
  }
  return vips;
}
