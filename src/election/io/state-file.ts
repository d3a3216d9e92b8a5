import { join } from 'node:path';
import * as z from 'zod/mini';
import type { Logger } from '../../lib/log/logger.ts';
import { ipSchema, validItems, withConversion } from '../../lib/state-schemas.ts';
import { isPlainName } from '../../lib/text/plain-name.ts';
import type { Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { PersistedFile } from '../../sys/files/persisted-file.ts';
import { readRecord, recordText } from '../../sys/files/state-record.ts';
import { StoredTimes } from '../../sys/files/stored-times.ts';
import { MAX_MEMBERS } from '../membership/member-table.ts';
import type { Member, MemberName, PersistentState } from '../types.ts';
import { FieldReader, MAX_NAME_BYTES } from '../wire/codec-fields.ts';
import { encodeMeta, readMeta } from '../wire/codec-meta.ts';

/** The size limit of `gossip.json`. Enough for the maximum number of VIP claims and members. */
const MAX_FILE_BYTES = 16 * 1024 * 1024;
const MAX_PEERS = 4_096;
const MAX_CLAIMS = 65_536;
const MAX_FAILBACKS = 10_000;
const WRITE_DELAY_MS = 500;

export type StateFileOptions = {
  readonly directory: string;
  /** Returns the state to save. Called right before each write. */
  readonly state: () => PersistentState;
  readonly logger: Logger;
};

/** `gossip.json` in the state directory, which persists the election's state across restarts. */
export function gossipStateFile({
  directory,
  state,
  logger,
}: StateFileOptions): PersistedFile<PersistentState> {
  return new PersistedFile({
    path: join(directory, 'gossip.json'),
    maxBytes: MAX_FILE_BYTES,
    read: parseState,
    text: () => stateText(state()),
    delayMs: WRITE_DELAY_MS,
    logger,
  });
}

/** Serialises the state as one line of JSON. Peers and claims are tuples, because there can be tens of thousands. */
export function stateText({
  incarnation,
  memberCount,
  peers,
  members,
  failbacks,
  claims,
}: PersistentState): string {
  const { clock, toWallClockMs } = new StoredTimes().writer(bootTimeMs());
  return recordText({
    incarnation,
    memberCount,
    peers: peers.slice(0, MAX_PEERS).map(({ ip, port }) => [ip, port]),
    clock: (members ?? failbacks) && clock,
    // Metadata is saved in its gossip encoding, which keeps the fields of other lbd versions.
    members: members?.slice(0, MAX_MEMBERS).map(({ name, incarnation, state, since, meta }) => {
      return [
        name,
        incarnation,
        state,
        toWallClockMs(since),
        Buffer.from(encodeMeta(meta)).toString('base64'),
      ];
    }),
    failbacks: failbacks
      ?.slice(0, MAX_FAILBACKS)
      .map((each) => ({ ...each, failedAt: toWallClockMs(each.failedAt) })),
    claims: claims.slice(0, MAX_CLAIMS).map(({ ip, owner, epoch }) => [ip, owner ?? null, epoch]),
  });
}

/** Throws if the text is not a gossip state file. Skips invalid entries. */
export function parseState(text: string): PersistentState {
  const { incarnation, memberCount, peers, members, failbacks, clock, claims } = readRecord(text);
  if (!z.validate(COUNT, incarnation)) throw new Error(`expected an incarnation, got ${String(incarnation)}`);
  const toInstant = new StoredTimes().reader(clock, bootTimeMs());
  return {
    incarnation,
    memberCount: z.validate(COUNT, memberCount) ? memberCount : 0,
    peers: validItems(PEER, MAX_PEERS, peers).map(([ip, port]) => ({ ip, port })),
    ...(members !== undefined && { members: parseMembers(members, toInstant) }),
    ...(failbacks !== undefined && {
      failbacks: validItems(FAILBACK, MAX_FAILBACKS, failbacks).map((each) => ({
        ...each,
        failedAt: toInstant(each.failedAt),
      })),
    }),
    claims: validItems(CLAIM, MAX_CLAIMS, claims).map(([ip, owner, epoch]) => ({
      ip,
      owner: (owner ?? undefined) as MemberName | undefined,
      epoch,
    })),
  };
}

function parseMembers(rows: unknown, toInstant: (wallMs: number) => Instant): readonly Member[] {
  return validItems(MEMBER, MAX_MEMBERS, rows).map(([name, incarnation, state, since, meta]) => {
    return { name: name as MemberName, incarnation, state, since: toInstant(since), meta };
  });
}

const COUNT = z.int().check(z.gte(0));
const NAME = z.string().check(z.maxLength(MAX_NAME_BYTES), z.refine(isPlainName));
// A saved member's IP and port. This tuple and `CLAIM` accept extra elements, which a later version may add.
const PEER = z.tuple([ipSchema, z.int().check(z.gte(1), z.lte(65_535))], z.unknown());
const CLAIM = z.tuple([ipSchema, z.nullable(NAME), z.int().check(z.gte(1))], z.unknown());
const META = withConversion(z.string(), (text) => {
  const reader = new FieldReader(Buffer.from(text, 'base64'));
  const meta = readMeta(reader);
  return reader.malformed === undefined ? meta : undefined;
});
const MEMBER = z.tuple(
  [NAME, COUNT, z.enum(['alive', 'suspect', 'dead', 'left']), z.number(), META],
  z.unknown(),
);
const FAILBACK = z.object({
  ip: ipSchema,
  host: NAME,
  flaps: z.int().check(z.gte(1)),
  isAtMaxDelay: z.boolean(),
  failedAt: z.number(),
});
