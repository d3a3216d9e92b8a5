import type { Election } from '../../../election/election.ts';
import { isHeardAt, segmentsOf } from '../../../election/member-segments.ts';
import { FREEZE_MS } from '../../../iface/probing/path-check.ts';
import type { Target } from '../../../iface/probing/reachability.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Core } from '../../controllers/feature.ts';

/** How often lbd probes a host that gossip misses. Other hosts share a lower rate. */
const MISSED_EVERY_MS = 1_000;
const HEARD_EVERY_MS = 3_000;
/** Without a witness, lbd cannot tell. After this long it stops forwarding anyway, because a reset is better than a connection that hangs. */
const UNPROVEN_MS = 5_000;

/**
 * Knows whether the hosts to which features forward packets are reachable in that subnet. A host without lbd still forwards, and one that
 * gossips on another NIC may not, so probes decide.
 */
export class PeerHosts {
  readonly #core: Pick<Core, 'reachability' | 'election'>;

  constructor(core: Pick<Core, 'reachability' | 'election'>) {
    this.#core = core;
  }

  /** Has these hosts probed, or only those that gossip misses. Call it again when members change. */
  watch(user: string, hosts: ReadonlySet<Ip>, which: 'all' | 'missed'): void {
    const { reachability, election } = this.#core;
    const known = hosts.size === 0 ? undefined : knownHosts(election()?.swim);
    const heardEveryMs = Math.max(HEARD_EVERY_MS, hosts.size * MISSED_EVERY_MS);
    const targets = [...hosts].flatMap((ip): readonly Target[] => {
      const { mac, isHeard = false } = known?.get(ip) ?? {};
      if (isHeard) return which === 'all' ? [{ ip, mac, everyMs: heardEveryMs }] : [];
      return [{ ip, mac, everyMs: MISSED_EVERY_MS, isUrgent: true }];
    });
    reachability.watch(user, targets);
  }

  /** False once probes have ruled out a short freeze. */
  answers(host: Ip): boolean {
    const { silentMs, unansweredMs } = this.#core.reachability.of(host);
    return silentMs < FREEZE_MS && unansweredMs < UNPROVEN_MS;
  }
}

function knownHosts(swim: Election['swim'] | undefined) {
  const entries = [...(swim?.members().values() ?? [])].flatMap((member) =>
    segmentsOf(member).map(
      ({ ip, mac }) => [ip, { mac, isHeard: isHeardAt(member, swim?.silence(member.name), ip) }] as const,
    ),
  );
  // After a change of its host name, a host is a member twice.
  return new Map(entries.sort(([, left], [, right]) => Number(left.isHeard) - Number(right.isHeard)));
}
