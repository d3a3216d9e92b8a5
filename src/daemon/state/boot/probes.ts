import { fairOrder } from '../../../lib/fair-share.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { ProbeTarget } from './probe-targets.ts';

/** The most test connections per second for one boot condition. Applications see few: the first success ends the test. */
export const MAX_PROBES = 8;

export type Connect = (ip: Ip, port: number, ttl?: number) => Promise<boolean>;

/** Connects to a random sample of targets, with an equal share for each namespace (safety rule 14). Returns those that accept. */
export async function probe(
  targets: readonly ProbeTarget[],
  connect: Connect,
): Promise<readonly ProbeTarget[]> {
  const shuffled = targets
    .map((target) => ({ target, rank: Math.random() }))
    .sort((left, right) => left.rank - right.rank)
    .map(({ target }) => target);
  const sample = fairOrder(shuffled, ({ namespace }) => namespace).slice(0, MAX_PROBES);
  const results = await Promise.all(sample.map((target) => isReached(target, connect)));
  return sample.filter((_, index) => results[index]);
}

async function isReached({ kind, ip, port }: ProbeTarget, connect: Connect): Promise<boolean> {
  if (!(await connect(ip, port))) return false;
  // Without the CNI's routes, the SYN goes to the gateway, where a transparent proxy may accept it. A real pod is two hops away, so a
  // connection with TTL 1 must fail.
  return kind !== 'pod' || !(await connect(ip, port, 1));
}
