import type { Election } from '../../../src/election/election.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type {
  Claim,
  MemberFailure,
  MemberMeta,
  MemberName,
  MemberState,
  PersistentState,
  Segment,
  Wanted,
} from '../../../src/election/types.ts';
import { type Ip, prefixOf } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf } from '../election/ownership-cluster.ts';

export type MemberFields = {
  readonly name: string;
  /** Default: `alive`. */
  readonly state?: MemberState;
  /** By default, a member has no subnets, and its Node has its name. */
  readonly meta?: Partial<MemberMeta>;
  /** A failure that this host has detected. It makes a live member suspect. */
  readonly failure?: MemberFailure | undefined;
};

type Gossiped = {
  /** May include this host, to set its metadata. */
  readonly members?: Iterable<MemberFields>;
  readonly claims?: Iterable<Claim>;
  readonly now?: Instant;
};

type ElectionFields = Gossiped & {
  /** This host. Default: `h1`. */
  readonly name?: string;
  readonly wanted?: Wanted;
  readonly restored?: PersistentState;
  /** Whether the wait for other hosts after startup is over. Default: true. */
  readonly isStartupOver?: boolean;
};

/** A real `Election` that knows these members and claims. No time passes in it, so it changes only through `learn()`. */
export function buildElection(fields: ElectionFields = {}): Election {
  const { name = 'h1', wanted, restored, isStartupOver = true, now = instant(0) } = fields;
  const members = [...(fields.members ?? [])];
  const election = oneElection({
    name: name as MemberName,
    meta: fullMeta(members.find((member) => member.name === name) ?? { name }),
    restored,
    now: isStartupOver ? after(now, -PROFILES.lan.settleMs) : now,
  });
  election.ownership.advance(now);
  learn(election, { ...fields, members });
  if (wanted !== undefined) election.ownership.planChanged(wanted, now);
  return election;
}

/** Adds or updates members and claims. As in gossip, a claim needs a higher epoch to replace another. */
export function learn({ swim, ownership }: Election, gossiped: Gossiped): void {
  const { members = [], claims = [], now = instant(0) } = gossiped;
  for (const member of members) {
    const { state = 'alive', failure } = member;
    const [name, meta] = [member.name as MemberName, fullMeta(member)];
    const incarnation = (swim.member(name)?.incarnation ?? 0) + 1;
    if (name === swim.self.name) swim.setMeta(meta, now);
    else
      swim.merge(
        [{ kind: 'member', name, incarnation, state, meta, by: undefined, failure: undefined }],
        now,
      );
    if (failure !== undefined) swim.applyFailureReport(name, incarnation, failure, swim.self.name, now);
  }
  ownership.membersChanged(swim.takeChanged(), now);
  for (const claim of claims) ownership.claims().merge(claim, now);
}

export function claimOf(ip: string, owner: string, epoch = 1): Claim {
  return { ip: ip as Ip, owner: owner as MemberName, epoch };
}

/** A member's IPv4 address in a /24 subnet. */
export function segmentAt(ip: string): Segment {
  return { ip: ip as Ip, subnet: prefixOf(ip as Ip, 24), mac: '02:00:00:00:00:02' as Mac };
}

function fullMeta({ name, meta }: MemberFields): MemberMeta {
  return metaOf(0, { node: name, segments: [], ...meta });
}
