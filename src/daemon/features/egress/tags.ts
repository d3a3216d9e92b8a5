import type { MemberMeta } from '../../../election/types.ts';
import { hashText } from '../../../election/wire/rank.ts';
import { type EgressTags, hasTag } from '../../../election/wire/unready.ts';

/** What hosts advertise to each other about egress IPs, as tags in gossip. The texts are released: their hashes are on the wire. */

/** What a host says of pods that leave with the address of their Service. */
export type EgressState = {
  /** The blocks of ports and the addresses whose answers its kernel passes on, as texts. Hosts compare each. */
  readonly known: readonly string[];
  /** Services, by `namespace/name`, with pods there that leave with another address. */
  readonly refused: readonly string[];
  /** Whether any pods there leave with the address of their Service. */
  readonly hasLeaving: boolean;
};

/** A host names at most this many refused Services. With more, it says whether these are all, and `lbctl explain` there names them. */
const MAX_REFUSED = 16;

const EGRESS = hashText('egress');
const ALL_REFUSED = hashText('egress not for many');
const SOME_REFUSED = hashText('egress not for some');
const knownTag = (text: string): number => hashText(`egress knows ${text}`);
const refusedTag = (service: string): number => hashText(`egress not for ${service}`);

export function egressTags(egress: EgressState | undefined): EgressTags | undefined {
  if (egress === undefined) return undefined;
  const { known, refused, hasLeaving } = egress;
  const overflow = hasLeaving ? SOME_REFUSED : ALL_REFUSED;
  return {
    always: [EGRESS, ...known.map(knownTag)],
    refused: refused.length > MAX_REFUSED ? [overflow] : refused.map(refusedTag),
    overflow,
  };
}

/** What a member advertises about egress IPs; undefined if it has egress off. */
export function egressTag(meta: Pick<MemberMeta, 'unready'>):
  | {
      /** Whether its kernel forwards the replies that this text names. */
      readonly knows: (text: string) => boolean;
      /** Whether the Service has pods there that use another source IP; undefined if the member has too many such Services to name them. */
      readonly refuses: (service: string) => boolean | undefined;
    }
  | undefined {
  if (!hasTag(meta, EGRESS)) return undefined;
  return {
    knows: (text) => hasTag(meta, knownTag(text)),
    refuses: (service) =>
      hasTag(meta, SOME_REFUSED) ? undefined : hasTag(meta, refusedTag(service)) || hasTag(meta, ALL_REFUSED),
  };
}
