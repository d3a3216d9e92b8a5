import type { Report } from '../../election/effects.ts';
import type { Acquisition, KeyMismatch, MemberFailure } from '../../election/types.ts';
import { RecentPauses } from '../../lib/recent-pauses.ts';
import { MOVE_REASONS } from '../../lib/text/move-reasons.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { ElectionStatus } from '../types.ts';

/** How long the status reports a duplicate host name after gossip last detected it. Gossip detects it about once a minute. */
const NAME_CONFLICT_SHOWN_MS = 90_000;

type MemberChange = 'joined' | 'suspected' | 'died' | 'left' | 'returned' | 'refuted';

/** Counts gossip events since lbd started, for metrics. Also keeps the last name conflict for the status. */
export class GossipStatistics {
  readonly memberChanges: Record<MemberChange, number> = {
    joined: 0,
    suspected: 0,
    died: 0,
    left: 0,
    returned: 0,
    refuted: 0,
  };
  /** How often this host has detected the failure of another host, by cause. */
  readonly failureReports: Record<MemberFailure['why'] | KeyMismatch, number> = {
    silent: 0,
    'process-gone': 0,
    restarting: 0,
    isolated: 0,
    'refuses-key': 0,
    refused: 0,
  };
  /** How many VIPs this host has acquired, by cause: first assignment, return, planned hand-over or failover. */
  readonly acquisitions: Record<Acquisition['kind'], number> = {
    first: 0,
    return: 0,
    'hand-over': 0,
    'take-over': 0,
  };
  /** VIP moves between any two hosts, by reason. */
  readonly moves = new Map(Object.keys(MOVE_REASONS).map((why) => [why, 0]));
  /** The number of planned hand-overs of a VIP from this host. `handedOverMs` is the total time that they took. */
  handOverCount = 0;
  handedOverMs = 0;
  /** How many VIPs this host lost because another host made a newer ownership claim (a higher epoch). */
  supersededCount = 0;
  releasedCount = 0;
  isolations = 0;
  pauseCount = 0;
  pausedMs = 0;
  udpLosses = 0;
  readonly recentPauses = new RecentPauses();
  #nameConflict:
    | { readonly name: string; readonly endpoints: readonly string[]; readonly at: Instant }
    | undefined;

  /** Counts an election event for the metrics. `refusal` is set if a host only seems dead because the gossip keys differ. */
  count(report: Report, now: Instant, refusal?: KeyMismatch): void {
    switch (report.kind) {
      case 'joined':
      case 'suspected':
      case 'died':
      case 'left':
      case 'returned':
      case 'refuted':
        this.memberChanges[report.kind] += 1;
        break;
      case 'name-conflict': {
        const endpoints = report.endpoints.map(({ ip, port }) => `${ip} port ${port}`);
        this.#nameConflict = { name: report.name, endpoints, at: now };
        break;
      }
      case 'verdict':
        this.failureReports[refusal ?? report.silence.why] += 1;
        break;
      case 'udp-lost':
        this.udpLosses += 1;
        break;
      case 'isolated':
        this.isolations += 1;
        break;
      case 'paused':
        this.pauseCount += 1;
        this.pausedMs += report.forMs;
        if (report.by === undefined) this.recentPauses.add(report.forMs, now);
        break;
      case 'superseded':
        this.supersededCount += 1;
        break;
      case 'released':
        this.releasedCount += 1;
        break;
      case 'handed-over':
        this.handOverCount += 1;
        this.handedOverMs += report.tookMs;
        break;
      case 'moved':
        for (const { why } of report.moves) this.moves.set(why, (this.moves.get(why) ?? 0) + 1);
        break;
      case 'reconnected':
      case 'no-answer':
      case 'claimed':
        break;
      default:
        report satisfies never;
    }
  }

  countAcquisition(kind: Acquisition['kind']): void {
    this.acquisitions[kind] += 1;
  }

  /** The host name that two members both use, and their IPs and ports, if gossip noticed such a conflict recently. */
  nameConflict(now: Instant): Pick<ElectionStatus, 'nameConflict' | 'conflictingName'> {
    const conflict = this.#nameConflict;
    if (conflict === undefined || now >= after(conflict.at, NAME_CONFLICT_SHOWN_MS))
      return { nameConflict: undefined };
    return { nameConflict: conflict.endpoints, conflictingName: conflict.name };
  }
}
