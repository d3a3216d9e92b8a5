/** Gossip tags (hashes in a member's metadata) that relay `lbctl forget` to the other members. Versions before 0.3.0 ignore them. */

import { hashText } from './rank.ts';

/** Gossip flag: the member relays at least one `lbctl forget`. Receivers look for such requests only in members with this flag. */
export const HAS_FORGET_TAG = hashText('forgets');

/** The gossip tag that requests `lbctl forget` for `subject`: a member name, a Node name or an IP. */
export const forgetTag = (subject: string): number => hashText(`forget ${subject}`);

/** The most `lbctl forget` requests that a host gossips at a time. Beyond that, the oldest are dropped. */
export const MAX_FORGET_TAGS = 32;
