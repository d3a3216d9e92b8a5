import type { MemberName } from '../../../election/types.ts';
import { draw, hashText, ranksBefore } from '../../../election/wire/rank.ts';
import type { Ip } from '../../../lib/ip.ts';
import { BUCKETS } from './nft/spread-table.ts';
import type { SearchRole } from './tags.ts';

/**
 * Which host has which bucket of connections, by rendezvous hashing as for addresses (`rank.ts`). All hosts compute the same without asking
 * each other. A host that goes gives its buckets to the others, and gets them back when it returns.
 *
 * So a connection of a bucket can only be on a host that is, or was, before the others in the order of that bucket: a search along the order
 * finds it, whatever has changed since it began. Pure.
 */

export type BucketHost = {
  readonly name: MemberName;
  readonly weight: number;
  /** Its address in the subnet; undefined: this host. */
  readonly ip: Ip | undefined;
};

export type SearchedHost = BucketHost & { readonly search: SearchRole };

export type Search = {
  readonly first: readonly (Ip | undefined)[];
  readonly next: readonly (Ip | undefined)[];
};

type Hashed<Host extends BucketHost> = Host & { readonly hash: number };

const BUCKET_HASHES = Array.from({ length: BUCKETS }, (_, bucket) => hashText(`bucket ${bucket}`));

/** For each bucket the host that gets new connections. */
export function sharesOf(hosts: readonly BucketHost[]): readonly (Ip | undefined)[] {
  const hashed = hashedOf(hosts);
  return BUCKET_HASHES.map((bucket) => firstOf(hashed, bucket)?.ip);
}

/**
 * Where a connection of each bucket is looked for. This host has to be one of `hosts`. A host that has ended may have connections, and ends the
 * search, so it comes last. One that is leaving is asked in both places: other hosts may still have the order from before, or have the next one
 * already. Without such a host, a search begins again at the first one, until the TTL ends it.
 */
export function searchOf(hosts: readonly SearchedHost[]): Search {
  const hashed = hashedOf(hosts);
  const self = hashed.find(({ ip }) => ip === undefined);
  const others = hashed.filter((host) => host !== self);
  const having = (...roles: readonly SearchRole[]) => others.filter(({ search }) => roles.includes(search));
  const passing = having('passes-on', 'leaving');
  const ended = having('ended', 'leaving');
  const last = ended.length > 0 ? ended : having('never');
  const after = (bucket: number, previous?: Hashed<SearchedHost>) =>
    (firstOf(passing, bucket, previous) ?? firstOf(last, bucket) ?? firstOf(passing, bucket))?.ip;
  return {
    first: BUCKET_HASHES.map((bucket) => after(bucket)),
    next: BUCKET_HASHES.map((bucket) => after(bucket, self)),
  };
}

function hashedOf<Host extends BucketHost>(hosts: readonly Host[]): readonly Hashed<Host>[] {
  return hosts.map((host) => ({ ...host, hash: hashText(host.name) }));
}

/** The first host in the order of the bucket, or the first one behind `previous`. Makes no objects: 1,000 hosts draw a million times. */
function firstOf<Host extends BucketHost>(
  hosts: readonly Hashed<Host>[],
  bucket: number,
  previous?: Hashed<Host>,
): Hashed<Host> | undefined {
  const previousDraw = previous === undefined ? 0 : draw(bucket, previous.hash);
  let [first, firstDraw]: [Hashed<Host> | undefined, number] = [undefined, 0];
  for (const host of hosts) {
    const drawn = draw(bucket, host.hash);
    if (previous !== undefined && !ranksBefore(previous, previousDraw, host, drawn)) continue;
    if (first !== undefined && !ranksBefore(host, drawn, first, firstDraw)) continue;
    first = host;
    firstDraw = drawn;
  }
  return first;
}
