import { hashText } from './rank.ts';

/** Tags by which a host passes `lbctl forget` on to the other members. Versions before 0.3.0 ignore them. */

/** Marks a member with such tags, so that readers need not hash anything for other members. */
export const HAS_FORGET = hashText('forgets');

/** `subject`: the name of a member or of a Node, or an IP. */
export const forgetTag = (subject: string): number => hashText(`forget ${subject}`);

/** Overflow: the oldest requests are no longer repeated. */
export const MAX_FORGET_TAGS = 32;
