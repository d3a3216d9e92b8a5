import type { IfIndex } from '../../../iface/types.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { ConnectResult } from '../../../sys/sockets/path-probe.ts';
import { isSystemPod, type ProbeTarget, subjectOf } from './probe-targets.ts';

/** The most test connections in one round. Applications see few: the first success ends the test. */
export const MAX_PROBES = 8;

export type PodRoute = { readonly gateway: Ip | undefined; readonly ifIndex: IfIndex | undefined };

export type Network = {
  readonly connect: (ip: Ip, port: number, ttl?: number) => Promise<ConnectResult>;
  /** The kernel's route to a pod; undefined if there is none but the default route. Sends no packet. */
  readonly routeTo: (ip: Ip) => Promise<PodRoute | undefined>;
};

type Outcome = Exclude<ConnectResult, 'refused'>;

/** A random sample with an equal share for each namespace (safety rule 14). It begins with the targets that are most likely to answer. */
export function sampleOf(targets: readonly ProbeTarget[], size = MAX_PROBES): readonly ProbeTarget[] {
  const shuffled = targets
    .map((target) => ({
      target,
      rank: Math.random() - Number(isSystemPod(target)) - 2 * Number(target.isTcp),
    }))
    .sort((left, right) => left.rank - right.rank)
    .map(({ target }) => target);
  return fairOrder(shuffled, ({ namespace }) => namespace).slice(0, size);
}

type ProbeResult = {
  readonly reached: readonly ProbeTarget[];
  /** `failed` only if every connection had a fair chance. `none`: there were no targets. */
  readonly outcome: Outcome | 'none';
};

/** Connects to all targets at once. */
export async function probe(targets: readonly ProbeTarget[], network: Network): Promise<ProbeResult> {
  const results = await Promise.all(targets.map((target) => probeOne(target, network)));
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
export function proberOf(network: Network, expectsSuccess: boolean): Prober {
  return async (targets, required = []) => {
    const subjects = new Set(required.map(subjectOf));
    const others = sampleOf(targets.filter((target) => !subjects.has(subjectOf(target))));
    const sample = [...required, ...others].slice(0, MAX_PROBES);
    if (!expectsSuccess || sample.length <= 1) return probe(sample, network);
    const first = await probe(sample.slice(0, 1), network);
    return first.outcome === 'accepted' ? first : probe(sample.slice(1), network);
  };
}

async function probeOne(
  { kind, ip, port, isTcp }: ProbeTarget,
  { connect, routeTo }: Network,
): Promise<Outcome> {
  const result = await connect(ip, port);
  if (result !== 'accepted' && result !== 'refused') return result;
  // A pod without a TCP port can only answer with a reset. Beyond the default route, any firewall could have sent that.
  if (result === 'refused' && (isTcp || (await routeTo(ip)) === undefined)) return 'failed';
  if (kind !== 'pod') return 'accepted';
  // Without the CNI's routes, the SYN goes to the gateway, where a transparent proxy may accept it. A real pod is two hops away, so a
  // connection with TTL 1 must fail.
  return (await connect(ip, port, 1)) === result ? 'failed' : 'accepted';
}
