import { hash } from 'node:crypto';

/** 16 hex digits of SHA-256, for where somebody could choose a text that collides under a simpler hash. */
export function shortDigest(text: string): string {
  return hash('sha256', text).slice(0, 16);
}
