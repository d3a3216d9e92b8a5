/**
 * Ranks hosts for a VIP by weighted rendezvous hashing (Thaler and Ravishankar 1998; weights after Schindelhauer and Schomaker 2005).
 * Each member has a pseudo-random draw for each VIP, and the best draw wins. All hosts agree without communicating, and a member's
 * loss spreads only its own VIPs over the rest. Names and VIPs are hashed once, as 10,000 VIPs and 100 members make a million draws.
 *
 * This is part of the protocol: all lbd versions must rank alike, and gossip carries `hashText()` values.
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

/** A member's pseudo-random 32-bit score for a VIP (its rendezvous hash). Both arguments come from `hashText()`. */
export function rendezvousHash(vipHash: number, nameHash: number): number {
  return mix(Math.imul(vipHash, 0x9e3779b1) + mix(nameHash ^ vipHash));
}

/** Weights a member's rendezvous hash: the result is negative, and higher is better. Twice the weight wins twice as many VIPs. */
function weightedScore(rendezvousHash: number, weight: number): number {
  return Math.log((rendezvousHash + 0.5) / 4_294_967_296) / weight;
}

type WeightedMember = { readonly name: string; readonly weight: number };

/** Whether member `left` outranks `right` for a VIP, given their rendezvous hashes. Names break a tie, whose odds are 1 in 2^32. */
export function ranksBefore(
  left: WeightedMember,
  leftHash: number,
  right: WeightedMember,
  rightHash: number,
): boolean {
  const difference =
    left.weight === right.weight
      ? leftHash - rightHash
      : weightedScore(leftHash, left.weight) - weightedScore(rightHash, right.weight);
  return difference > 0 || (difference === 0 && left.name < right.name);
}

/** Whether `left` wins when both members claim the VIP with the same epoch. Ignores weights, which hosts may briefly see differently. */
export function winsTie(ip: string, left: string, right: string): boolean {
  const vipHash = hashText(ip);
  const difference = rendezvousHash(vipHash, hashText(left)) - rendezvousHash(vipHash, hashText(right));
  return difference > 0 || (difference === 0 && left < right);
}
