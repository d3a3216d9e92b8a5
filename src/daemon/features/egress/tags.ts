import type { MemberMeta } from '../../../election/types.ts';
import { type EgressTags, hasTag } from '../../../election/wire/member-tags.ts';
import { hashText } from '../../../election/wire/rank.ts';
import { namespaceOf } from '../../../lib/fair-share.ts';
import { abridged } from './namespaces.ts';

/** What hosts advertise to each other about egress IPs, as tags in gossip. The texts are released: their hashes are on the wire. */

/** What a host advertises about its egress state. */
export type EgressState = {
  /** Texts that acknowledge the port blocks and VIPs whose replies the host's kernel forwards. */
  readonly ackedTexts: readonly string[];
  /** The Services, as `namespace/name`, whose pods on the host do not use their egress IP. */
  readonly refused: readonly string[];
  /** Whether any pod on the host uses an egress IP. */
  readonly hasEgressPods: boolean;
};

/** A host names at most this many refused Services. Beyond that it names the namespaces with the most, or only says "all" or "some". */
const MAX_REFUSED = 16;

const ENABLED_TAG = hashText('egress');
const ALL_REFUSED = hashText('egress not for many');
const SOME_REFUSED = hashText('egress not for some');
/** Sent with `SOME_REFUSED`, which is all that older versions read. It means that the Service and namespace tags are complete. */
const BY_NAMESPACE = hashText('egress not for some by namespace');
const ackTag = (text: string): number => hashText(`egress knows ${text}`);
const refusedTag = (service: string): number => hashText(`egress not for ${service}`);
const namespaceTag = (namespace: string): number => hashText(`egress not for some in ${namespace}`);

export function egressTags(egress: EgressState | undefined): EgressTags | undefined {
  if (egress === undefined) return undefined;
  const { ackedTexts, refused, hasEgressPods } = egress;
  const overflow = hasEgressPods ? SOME_REFUSED : ALL_REFUSED;
  return {
    always: [ENABLED_TAG, ...ackedTexts.map(ackTag)],
    refused:
      refused.length > MAX_REFUSED
        ? (hasEgressPods && byNamespace(refused)) || [overflow]
        : refused.map(refusedTag),
    overflow,
  };
}

function byNamespace(refused: readonly string[]): readonly number[] | undefined {
  const marks = [SOME_REFUSED, BY_NAMESPACE];
  const short = abridged(refused, (service) => service, MAX_REFUSED - marks.length);
  return short && [...marks, ...short.items.map(refusedTag), ...short.namespaces.map(namespaceTag)];
}

/** What a member advertises about egress IPs; undefined if it has egress off. */
export function egressTag(meta: Pick<MemberMeta, 'unready'>):
  | {
      /** Whether the member has acknowledged this text, which names port blocks or VIPs whose replies it forwards. */
      readonly hasAcked: (text: string) => boolean;
      /** Whether the member's pods of the Service do not use the egress IP. Undefined if it has too many such Services to name. */
      readonly refuses: (service: string) => boolean | undefined;
    }
  | undefined {
  if (!hasTag(meta, ENABLED_TAG)) return undefined;
  return {
    hasAcked: (text) => hasTag(meta, ackTag(text)),
    refuses: (service) => {
      const unnamed = hasTag(meta, BY_NAMESPACE) ? namespaceTag(namespaceOf(service)) : SOME_REFUSED;
      return hasTag(meta, unnamed)
        ? undefined
        : hasTag(meta, refusedTag(service)) || hasTag(meta, ALL_REFUSED);
    },
  };
}
