/**
 * Assigns hash buckets of connections to hosts by rendezvous hashing, as for VIPs (`rank.ts`). All hosts compute the same result
 * independently. A host that leaves gives its buckets to the others, and gets them back when it returns.
 *
 * Each bucket orders the hosts. A connection is on a host that is or was first, so forwarding its packets along that order finds it.
 */

import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { hashText, ranksBefore, rendezvousHash } from '../../placement/rendezvous.ts';
import type { SearchRole } from './facts.ts';
import { BUCKETS } from './nft/bucket-chains.ts';

export type BucketHost = {
  readonly name: MemberName;
  readonly weight: number;
  /** The host's IP in the VIP's subnet. Undefined for this host. */
  readonly ip: Ip | undefined;
};

/** `unknown`: the host has been unreachable since it last gossiped, so it may have rebooted. It is not tried. */
type ObservedRole = SearchRole | 'unknown';

export type SearchPosition = {
  readonly searchRole: ObservedRole;
  /** The role that other hosts may still assume. The host is tried in the positions of both roles. */
  readonly formerRole?: ObservedRole;
};

export type SearchedHost = BucketHost & SearchPosition;

export type SearchHops = {
  readonly first: readonly (Ip | undefined)[];
  readonly next: readonly (Ip | undefined)[];
};

type Hashed<Host extends BucketHost> = Host & { readonly hash: number };

const BUCKET_HASHES = Array.from({ length: BUCKETS }, (_, bucket) => hashText(`bucket ${bucket}`));

/** For each hash bucket, the IP of the host that gets its new connections. Undefined means this host. */
export function hostByBucketOf(hosts: readonly BucketHost[]): readonly (Ip | undefined)[] {
  const hashed = withHashes(hosts);
  return BUCKET_HASHES.map((bucket) => topRankedHost(hashed, bucket)?.ip);
}

/**
 * For each hash bucket, the hosts to which this host forwards a packet without a conntrack entry. `hosts` must include this host. A
 * host that has stopped forwarding comes last, because it may still have connections. A host that is about to stop is tried both in
 * order and last, because other hosts may use either order. If no host can come last, the packet circles until its TTL expires.
 */
export function searchHopsOf(hosts: readonly SearchedHost[]): SearchHops {
  const hashed = withHashes(hosts);
  const self = hashed.find(({ ip }) => ip === undefined);
  const others = hashed.filter((host) => host !== self);
  const withRole = (...roles: readonly ObservedRole[]) =>
    others.filter(({ searchRole, formerRole }) =>
      roles.some((role) => role === searchRole || role === formerRole),
    );
  const forwarders = withRole('passes-on', 'leaving');
  const ended = withRole('ended', 'leaving');
  const last = ended.length > 0 ? ended : withRole('never');
  const nextHop = (bucket: number, previous?: Hashed<SearchedHost>) =>
    (
      topRankedHost(forwarders, bucket, previous) ??
      topRankedHost(last, bucket) ??
      topRankedHost(forwarders, bucket)
    )?.ip;
  return {
    first: BUCKET_HASHES.map((bucket) => nextHop(bucket)),
    next: BUCKET_HASHES.map((bucket) => nextHop(bucket, self)),
  };
}

function withHashes<Host extends BucketHost>(hosts: readonly Host[]): readonly Hashed<Host>[] {
  return hosts.map((host) => ({ ...host, hash: hashText(host.name) }));
}

/** The top-ranked host for a hash bucket, or the next after `previous`. Avoids allocations: 1,000 hosts need a million hashes. */
function topRankedHost<Host extends BucketHost>(
  hosts: readonly Hashed<Host>[],
  bucket: number,
  previous?: Hashed<Host>,
): Hashed<Host> | undefined {
  const previousScore = previous === undefined ? 0 : rendezvousHash(bucket, previous.hash);
  let [bestHost, bestScore]: [Hashed<Host> | undefined, number] = [undefined, 0];
  for (const host of hosts) {
    const score = rendezvousHash(bucket, host.hash);
    if (previous !== undefined && !ranksBefore(previous, previousScore, host, score)) continue;
    if (bestHost !== undefined && !ranksBefore(host, score, bestHost, bestScore)) continue;
    bestHost = host;
    bestScore = score;
  }
  return bestHost;
}
