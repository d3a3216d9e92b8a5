/** Finds what clients of a VIP would reject in the TLS certificate of the server behind it. Pure. */

import { type Ip, parseIp } from '../lib/ip.ts';

export type ServerCertificate = {
  /** The subject alternative names, as OpenSSL prints them: `DNS:kubernetes, IP Address:10.0.0.1`. */
  readonly names: string;
  /** The expiry, as Unix time in ms. */
  readonly validUntilMs: number;
};

const DAY_MS = 86_400_000;
/** Warn this long before the certificate expires. kubeadm renews certificates only on upgrades. */
const EXPIRY_WARNING_MS = 14 * DAY_MS;

/** Those of `ips` that the certificate's subject alternative names do not include. */
export function missingIps({ names }: ServerCertificate, ips: readonly Ip[]): readonly Ip[] {
  const certifiedIps = names.split(', ').flatMap((name) => parseIp(name.replace(/^IP Address:/, '')) ?? []);
  return ips.filter((ip) => !certifiedIps.includes(ip));
}

/** A text such as `expires in 3 days`; undefined if the expiry is far away. */
export function expiryText({ validUntilMs }: ServerCertificate, nowMs: number): string | undefined {
  const leftMs = validUntilMs - nowMs;
  if (leftMs <= 0) return 'has expired';
  if (leftMs > EXPIRY_WARNING_MS) return undefined;
  const days = Math.ceil(leftMs / DAY_MS);
  return `expires in ${days} ${days === 1 ? 'day' : 'days'}`;
}
