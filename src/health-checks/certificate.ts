import { type Ip, parseIp } from '../lib/ip.ts';

/** What clients of an address would find wrong with the certificate behind it. Pure. */

export type ServerCertificate = {
  /** As OpenSSL writes it: `DNS:kubernetes, IP Address:10.0.0.1`. */
  readonly names: string;
  /** Since the epoch. */
  readonly validUntilMs: number;
};

const DAY_MS = 86_400_000;
/** Warn this long before the end. kubeadm renews certificates with each upgrade only. */
const LATE_MS = 14 * DAY_MS;

/** The addresses that are not in the certificate. */
export function lacking({ names }: ServerCertificate, ips: readonly Ip[]): readonly Ip[] {
  const listed = names.split(', ').flatMap((name) => parseIp(name.replace(/^IP Address:/, '')) ?? []);
  return ips.filter((ip) => !listed.includes(ip));
}

/** `expires in 3 days`; undefined while that is far away. */
export function endText({ validUntilMs }: ServerCertificate, nowMs: number): string | undefined {
  const leftMs = validUntilMs - nowMs;
  if (leftMs <= 0) return 'has expired';
  if (leftMs > LATE_MS) return undefined;
  const days = Math.ceil(leftMs / DAY_MS);
  return `expires in ${days} ${days === 1 ? 'day' : 'days'}`;
}
