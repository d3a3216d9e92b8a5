import type { MemberName } from '../types.ts';

/**
 * Weighted rendezvous hashing (Thaler and Ravishankar 1998; weights after Schindelhauer and Schomaker 2005). Each member has a
 * pseudo-random draw for each VIP, and the best draw wins. All hosts agree without communicating, and a member's loss spreads only
 * its own VIPs over the rest. Names and VIPs are hashed once, to 32 bits, because 10,000 VIPs and 100 members make a million draws.
 */

/** FNV-1a with MurmurHash3's finalizer, so that texts that differ in one digit hash far apart. */
export function hashText(text: string): number {
  let hash = 0x811c9dc5;
  for (let index = 0; index < text.length; index++) {
    hash = Math.imul(hash ^ text.charCodeAt(index), 0x01000193);
  }
  return mix(hash);
}

/** MurmurHash3's fmix32: a 32-bit bijection in which each input bit flips half of the output bits. */
export function mix(value: number): number {
  let mixed = value ^ (value >>> 16);
  mixed = Math.imul(mixed, 0x85ebca6b);
  mixed ^= mixed >>> 13;
  mixed = Math.imul(mixed, 0xc2b2ae35);
  return (mixed ^ (mixed >>> 16)) >>> 0;
}

/** A member's 32-bit rendezvous hash for a VIP. Both arguments come from `hashText()`. */
export function draw(vipHash: number, nameHash: number): number {
  return mix(Math.imul(vipHash, 0x9e3779b1) + mix(nameHash ^ vipHash));
}

/** The weighted score of a draw: negative, and higher is better. A member with twice the weight wins twice as many VIPs. */
function score(draw: number, weight: number): number {
  return Math.log((draw + 0.5) / 4_294_967_296) / weight;
}

type WeightedMember = { readonly name: MemberName; readonly weight: number };

/** Whether `left` outranks `right`. Equal weights need no logarithm. Names break ties, which happen once in 2^32. */
export function ranksBefore(
  left: WeightedMember,
  leftDraw: number,
  right: WeightedMember,
  rightDraw: number,
): boolean {
  const difference =
    left.weight === right.weight
      ? leftDraw - rightDraw
      : score(leftDraw, left.weight) - score(rightDraw, right.weight);
  return difference > 0 || (difference === 0 && left.name < right.name);
}

/** Whether the claim of `left` beats that of `right` at equal epochs. Ignores weights, which hosts may briefly see differently. */
export function winsTie(ip: string, left: MemberName, right: MemberName): boolean {
  const vipHash = hashText(ip);
  const difference = draw(vipHash, hashText(left)) - draw(vipHash, hashText(right));
  return difference > 0 || (difference === 0 && left < right);
}
