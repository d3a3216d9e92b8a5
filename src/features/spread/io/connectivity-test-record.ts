import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod/mini';
import type { MemberName } from '../../../election/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { ipSchema, validItems } from '../../../lib/state-schemas.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import { recordText, type StateDocument, StateRecord } from '../../../sys/files/state-record.ts';
import { StoredTimes } from '../../../sys/files/stored-times.ts';
import { hashedPorts, type RecentVip, type RecentVips } from '../recent-vips.ts';

/** Maximum number of VIP owners saved in the state file. More would not help, because gossip lists at most eight. */
const MAX_OWNERS = 16;
/** More than the active-active VIPs and the former ones together. */
const MAX_VIPS = 100_000;
const MAX_FILE_BYTES = 16 << 20;

/** A VIP, its namespace, a TCP port if source ports are hashed, and when it stopped being active-active. */
const VIP_SCHEMA = z.tuple([ipSchema, z.string(), z.nullable(z.number()), z.nullable(z.number())]);

type Saved = { readonly owners: readonly MemberName[]; readonly vips: RecentVips };

/**
 * Saves in `trials.json` what active-active needs after a restart or a reboot:
 *
 * - The VIP owners for which this host's connectivity test passed. Otherwise a restart would briefly move this host's traffic to other
 *   hosts, and UDP clients would reach other pods.
 * - The VIPs that are or were active-active. The Services do not show the latter, but the other hosts still search for their connections.
 */
export class TestRecord {
  readonly #record: StateRecord<Saved>;
  readonly #now: () => Instant;
  readonly #times: StoredTimes;
  #saved: Saved;

  constructor(directory: string, logger: Logger, now: () => Instant = bootTimeMs, times = new StoredTimes()) {
    this.#now = now;
    this.#times = times;
    this.#record = new StateRecord({
      directory,
      name: 'trials',
      maxBytes: MAX_FILE_BYTES,
      read: (document) => this.#read(document),
      text: () => this.#text(),
      isWrittenAtOnce: true,
      logger,
    });
    this.#saved = this.#record.load() ?? { owners: [], vips: new Map() };
  }

  get owners(): readonly MemberName[] {
    return this.#saved.owners;
  }

  get vips(): RecentVips {
    return this.#saved.vips;
  }

  save(all: readonly MemberName[]): void {
    const owners = all.slice(0, MAX_OWNERS);
    if (isDeepStrictEqual(owners, this.owners)) return;
    this.#saved = { ...this.#saved, owners };
    this.#record.changed();
  }

  saveVips(vips: RecentVips): void {
    const previous = this.vips;
    this.#saved = { ...this.#saved, vips };
    const isUnchanged =
      vips.size === previous.size && vips.entries().every(([ip, vip]) => isSame(vip, previous.get(ip)));
    if (!isUnchanged || this.#times.hasClockJumped(this.#now())) this.#record.changed();
  }

  /** Flushes pending changes and stops. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }

  #read({ owners, vips, clock }: StateDocument): Saved {
    const toInstant = this.#times.reader(clock, this.#now());
    return {
      owners: validItems(z.string(), MAX_OWNERS, owners) as readonly MemberName[],
      vips: new Map(
        validItems(VIP_SCHEMA, MAX_VIPS, vips).map(([ip, tenant, port, endedAtMs]) => [
          ip,
          {
            tenant,
            ports: port === null ? [] : [{ protocol: IPPROTO_TCP, port, by: 'connection' }],
            endedAt: endedAtMs === null ? undefined : toInstant(endedAtMs),
          },
        ]),
      ),
    };
  }

  #text(): string {
    const { clock, toWallClockMs } = this.#times.writer(this.#now());
    const vips = Array.from(this.vips, ([ip, vip]) => [
      ip,
      vip.tenant,
      hashedPorts(vip)[0]?.port ?? null,
      vip.endedAt === undefined ? null : toWallClockMs(vip.endedAt),
    ]);
    return recordText({ owners: this.owners, clock, vips });
  }
}

function isSame(vip: RecentVip, other: RecentVip | undefined): boolean {
  return (
    vip.tenant === other?.tenant &&
    vip.endedAt === other.endedAt &&
    hashedPorts(vip).length === hashedPorts(other).length
  );
}
