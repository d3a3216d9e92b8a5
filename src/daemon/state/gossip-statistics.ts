import type { Report } from '../../election/effects.ts';
import type { Acquisition, Refusal, Silence } from '../../election/types.ts';
import { MOVE_REASONS } from '../../lib/text/move-reasons.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { ElectionStatus } from '../types.ts';
import { RecentPauses } from './recent-pauses.ts';

/** How long status shows a name conflict after its last report. One that lasts is reported again a little after a minute. */
const NAME_CONFLICT_SHOWN_MS = 90_000;

type MemberChange = 'joined' | 'suspected' | 'died' | 'left' | 'returned' | 'refuted';

/** Counts what happened among the members since the start, for metrics. Also keeps the last name conflict for status. */
export class GossipStatistics {
  readonly memberChanges: Record<MemberChange, number> = {
    joined: 0,
    suspected: 0,
    died: 0,
    left: 0,
    returned: 0,
    refuted: 0,
  };
  /** This host's own judgements of its neighbours. */
  readonly verdicts: Record<Silence['why'] | Refusal, number> = {
    silent: 0,
    'process-gone': 0,
    restarting: 0,
    isolated: 0,
    'refuses-key': 0,
    refused: 0,
  };
  /** Addresses that this host took, by the way in which it got them. */
  readonly taken: Record<Acquisition['kind'], number> = {
    first: 0,
    return: 0,
    'hand-over': 0,
    'take-over': 0,
  };
  /** Moves between any two hosts, by reason. */
  readonly moves = new Map(Object.keys(MOVE_REASONS).map((why) => [why, 0]));
  /** Addresses that this host handed over, and the sum of how long each took. */
  handedOver = 0;
  handedOverMs = 0;
  /** Addresses that this host lost to a higher epoch. */
  superseded = 0;
  released = 0;
  isolations = 0;
  pauses = 0;
  pausedMs = 0;
  udpLosses = 0;
  readonly recentPauses = new RecentPauses();
  #nameConflict:
    | { readonly name: string; readonly endpoints: readonly string[]; readonly at: Instant }
    | undefined;

  /** `refusal`: why this host and the one of a verdict do not understand each other. */
  count(report: Report, now: Instant, refusal?: Refusal): void {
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
        this.verdicts[refusal ?? report.silence.why] += 1;
        break;
      case 'udp-lost':
        this.udpLosses += 1;
        break;
      case 'isolated':
        this.isolations += 1;
        break;
      case 'paused':
        this.pauses += 1;
        this.pausedMs += report.forMs;
        if (report.by === undefined) this.recentPauses.add(report.forMs, now);
        break;
      case 'superseded':
        this.superseded += 1;
        break;
      case 'released':
        this.released += 1;
        break;
      case 'handed-over':
        this.handedOver += 1;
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

  /** Counts an address that this host now holds. */
  took(how: Acquisition['kind']): void {
    this.taken[how] += 1;
  }

  /** The name that two hosts use, and their endpoints, unless the last sign of it is too old. */
  nameConflict(now: Instant): Pick<ElectionStatus, 'nameConflict' | 'conflictingName'> {
    const known = this.#nameConflict;
    if (known === undefined || now >= after(known.at, NAME_CONFLICT_SHOWN_MS))
      return { nameConflict: undefined };
    return { nameConflict: known.endpoints, conflictingName: known.name };
  }
}
