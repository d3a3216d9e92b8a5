/** Encodes a host's egress state as tags: hashes of short strings in its gossip metadata. Changing a string changes the protocol. */

import type { MemberMeta } from '../../../election/types.ts';
import { type EgressTags, hasTag } from '../../../election/wire/member-tags.ts';
import { hashText } from '../../../election/wire/rank.ts';
import { namespaceOf } from '../../../lib/fair-share.ts';
import { collapseByNamespace } from './namespaces.ts';

/** What a host gossips about its egress state. */
export type EgressState = {
  /** The SNAT port range owners and egress IPs for which the host forwards replies, as strings whose hashes it gossips. */
  readonly ackedTexts: readonly string[];
  /** The Services, as `namespace/name`, whose pods on the host do not use their egress IP. */
  readonly refused: readonly string[];
  /** Whether any pod on the host uses an egress IP. */
  readonly hasEgressPods: boolean;
};

/** Maximum number of Services that a host gossips as not using their egress IP. If there are more, it gossips only a summary. */
const MAX_LISTED_REFUSALS = 16;

const ENABLED_TAG = hashText('egress');
const ALL_REFUSED_TAG = hashText('egress not for many');
const SOME_REFUSED_TAG = hashText('egress not for some');
/** Gossip flag: the list of refusals is complete, but names whole namespaces. Older versions see only `SOME_REFUSED_TAG`, sent with it. */
const BY_NAMESPACE_TAG = hashText('egress not for some by namespace');
const ackTag = (text: string): number => hashText(`egress knows ${text}`);
const refusedTag = (service: string): number => hashText(`egress not for ${service}`);
const namespaceTag = (namespace: string): number => hashText(`egress not for some in ${namespace}`);

export function egressTags(egress: EgressState | undefined): EgressTags | undefined {
  if (egress === undefined) return undefined;
  const { ackedTexts, refused, hasEgressPods } = egress;
  const overflow = hasEgressPods ? SOME_REFUSED_TAG : ALL_REFUSED_TAG;
  return {
    always: [ENABLED_TAG, ...ackedTexts.map(ackTag)],
    refused:
      refused.length > MAX_LISTED_REFUSALS
        ? (hasEgressPods && tagsByNamespace(refused)) || [overflow]
        : refused.map(refusedTag),
    overflow,
  };
}

function tagsByNamespace(refused: readonly string[]): readonly number[] | undefined {
  const marks = [SOME_REFUSED_TAG, BY_NAMESPACE_TAG];
  const short = collapseByNamespace(refused, (service) => service, MAX_LISTED_REFUSALS - marks.length);
  return short && [...marks, ...short.items.map(refusedTag), ...short.namespaces.map(namespaceTag)];
}

/** Decodes the egress state from a member's gossip metadata. Undefined if the member has egress disabled. */
export function decodeEgressTags(meta: Pick<MemberMeta, 'unready'>):
  | {
      /** Whether the member has confirmed in gossip that it forwards replies for the port ranges or egress IPs that `text` lists. */
      readonly hasAcked: (text: string) => boolean;
      /** Whether the Service's pods on the member fail to use the egress IP. Undefined if the member has too many such Services to list. */
      readonly refuses: (service: string) => boolean | undefined;
    }
  | undefined {
  if (!hasTag(meta, ENABLED_TAG)) return undefined;
  return {
    hasAcked: (text) => hasTag(meta, ackTag(text)),
    refuses: (service) => {
      const unnamed = hasTag(meta, BY_NAMESPACE_TAG) ? namespaceTag(namespaceOf(service)) : SOME_REFUSED_TAG;
      return hasTag(meta, unnamed)
        ? undefined
        : hasTag(meta, refusedTag(service)) || hasTag(meta, ALL_REFUSED_TAG);
    },
  };
}
