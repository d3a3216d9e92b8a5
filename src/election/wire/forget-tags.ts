import { hashText } from './rank.ts';

/** Gossip tags that relay `lbctl forget` to the other members. Versions before 0.3.0 ignore them. */

/** Marks a member that has forget tags, so that readers need not hash anything for other members. */
export const HAS_FORGET = hashText('forgets');

/** `subject`: a member name, a Node name or an IP. */
export const forgetTag = (subject: string): number => hashText(`forget ${subject}`);

/** Overflow: the oldest requests are no longer repeated. */
export const MAX_FORGET_TAGS = 32;
