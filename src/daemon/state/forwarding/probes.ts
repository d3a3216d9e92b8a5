import { fairOrder } from '../../../lib/fair-share.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { ConnectResult } from '../../../sys/sockets/try-connect.ts';
import { isSystemPod, type ProbeTarget, subjectOf } from './probe-targets.ts';

/** The most test connections in one round. Applications see few: the first success ends the test. */
export const MAX_PROBES = 8;

export type Connect = (ip: Ip, port: number, ttl?: number) => Promise<ConnectResult>;

/** A random sample with an equal share for each namespace (safety rule 14). It begins with a pod of kube-system, if there is one. */
export function sampleOf(targets: readonly ProbeTarget[], size = MAX_PROBES): readonly ProbeTarget[] {
  const shuffled = targets
    .map((target) => ({ target, rank: Math.random() - Number(isSystemPod(target)) }))
    .sort((left, right) => left.rank - right.rank)
    .map(({ target }) => target);
  return fairOrder(shuffled, ({ namespace }) => namespace).slice(0, size);
}

type ProbeResult = {
  readonly reached: readonly ProbeTarget[];
  /** `failed` only if every connection had a fair chance. `none`: there were no targets. */
  readonly outcome: ConnectResult | 'none';
};

/** Connects to all targets at once. */
export async function probe(targets: readonly ProbeTarget[], connect: Connect): Promise<ProbeResult> {
  const results = await Promise.all(targets.map((target) => probeOne(target, connect)));
  const outcome = (['accepted', 'blocked', 'inconclusive', 'failed'] as const).find((each) =>
    results.includes(each),
  );
  return { reached: targets.filter((_, index) => results[index] === 'accepted'), outcome: outcome ?? 'none' };
}

/** Connects to a sample of the targets that includes `required`. */
export type Prober = (
  targets: readonly ProbeTarget[],
  required?: readonly ProbeTarget[],
) => Promise<ProbeResult>;

/** With `expectsSuccess`, the prober tries a single target first, which is usually enough. */
export function proberOf(connect: Connect, expectsSuccess: boolean): Prober {
  return async (targets, required = []) => {
    const subjects = new Set(required.map(subjectOf));
    const others = sampleOf(targets.filter((target) => !subjects.has(subjectOf(target))));
    const sample = [...required, ...others].slice(0, MAX_PROBES);
    if (!expectsSuccess || sample.length <= 1) return probe(sample, connect);
    const first = await probe(sample.slice(0, 1), connect);
    return first.outcome === 'accepted' ? first : probe(sample.slice(1), connect);
  };
}

async function probeOne({ kind, ip, port }: ProbeTarget, connect: Connect): Promise<ConnectResult> {
  const result = await connect(ip, port);
  if (result !== 'accepted' || kind !== 'pod') return result;
  // Without the CNI's routes, the SYN goes to the gateway, where a transparent proxy may accept it. A real pod is two hops away, so a
  // connection with TTL 1 must fail.
  return (await connect(ip, port, 1)) === 'accepted' ? 'failed' : 'accepted';
}
