import { hash } from 'node:crypto';

/** The first 16 hex digits of SHA-256. Use it where an attacker could craft a collision for a simpler hash. */
export function shortDigest(text: string): string {
  return hash('sha256', text).slice(0, 16);
}
