/** What happens to the VIPs in one run of a scenario, and how two runs differ. */

/** A VIP as its clients see it. */
export type ObservedVip = {
  readonly name: string;
  /** Several hosts share its traffic, so a host that joins them also moves connections. */
  readonly isShared: boolean;
  /** The hosts that get its traffic now. */
  readonly hosts: () => readonly number[];
  /** The share of its traffic that this host would lose now, from 0 to 1. */
  readonly lossOn: (host: number) => number;
  /** The share that is lost while no host has it. Default: 1. */
  readonly lossWithoutHost?: number;
};

type Tally = { hosts: readonly number[]; loss: number; sinceMs: number; deadMs: number; moves: number };

/** 0.8.0 does not name each host's cause when a VIP stays on a cordoned or drained host. That it stays is still compared. */
const WHY_IT_STAYS =
  /no uncordoned host is as healthy, ranks as high and would keep the connections|(?:no other host can take the VIP|(?<=no better host is available|may still reach a pod))(?: \((?:[^()]|\([^()]*\))*\))?/g;

export class Outcome {
  /** The orders of hosts, on which all versions in a cluster must agree. */
  readonly orders: string[] = [];
  /** All that users can see, in order. Undefined unless the versions must be equal, because it takes time to collect. */
  readonly transcript: string[] | undefined;
  readonly tallies = new Map<string, Tally>();

  constructor(hasTranscript: boolean) {
    this.transcript = hasTranscript ? [] : undefined;
  }

  /** Call whenever the VIP's hosts or their losses may have changed, and at the end. */
  observe(vip: ObservedVip, nowMs: number): void {
    const tally = this.tallies.get(vip.name) ?? { hosts: [], loss: 0, sinceMs: nowMs, deadMs: 0, moves: 0 };
    this.tallies.set(vip.name, tally);
    const [before, hosts] = [tally.hosts, vip.hosts()];
    const hasJoined = hosts.some((host) => !before.includes(host));
    const left = before.filter((host) => !hosts.includes(host));
    if (hasJoined || left.length > 0) this.note(nowMs, `hosts of ${vip.name}`, () => hosts);
    const disturbed = vip.isShared && hasJoined ? before : left;
    // Clients gain if one of several next hops withdraws, and each that stays loses less of their traffic.
    const isGain = (host: number) =>
      vip.isShared &&
      !hasJoined &&
      hosts.length > 0 &&
      hosts.every((other) => vip.lossOn(other) < vip.lossOn(host));
    if (disturbed.some((host) => vip.lossOn(host) < 1 && !isGain(host))) tally.moves += 1;
    tally.deadMs += tally.loss * (nowMs - tally.sinceMs);
    const lossSum = hosts.reduce((sum, host) => sum + vip.lossOn(host), 0);
    tally.loss = hosts.length === 0 ? (vip.lossWithoutHost ?? 1) : lossSum / hosts.length;
    [tally.hosts, tally.sinceMs] = [hosts, nowMs];
  }

  note(nowMs: number, subject: string, read: () => unknown): void {
    this.transcript?.push(
      `at ${Math.round(nowMs)} ms, ${subject}: ${JSON.stringify(read(), withSortedKeys)}`.replaceAll(
        WHY_IT_STAYS,
        '',
      ),
    );
  }
}

function withSortedKeys(_key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([left], [right]) => (left < right ? -1 : 1)));
}

/** The first way in which today's run is worse than the other one or, with transcripts, differs from it. Undefined if there is none. */
export function faultOf(today: Outcome, other: Outcome, toleranceMs: number): string | undefined {
  const difference =
    firstDifference('the order of hosts differs', today.orders, other.orders) ??
    firstDifference('the results differ', today.transcript ?? [], other.transcript ?? []);
  if (difference !== undefined) return difference;
  for (const [name, { deadMs, moves }] of today.tallies) {
    const before = other.tallies.get(name) ?? { deadMs: 0, moves: 0 };
    if (deadMs > before.deadMs + toleranceMs)
      return `the VIP "${name}" is dead for ${Math.round(deadMs)} ms instead of ${Math.round(before.deadMs)} ms`;
    // A dead VIP's moves do not count, so a version that keeps it working may make more.
    if (moves > before.moves && deadMs >= before.deadMs - toleranceMs)
      return `the working VIP "${name}" moves ${moves} times instead of ${before.moves}`;
  }
  return undefined;
}

function firstDifference(title: string, today: readonly string[], other: readonly string[]) {
  for (let index = 0; index < Math.max(today.length, other.length); index++)
    if (today[index] !== other[index])
      return `${title}\n  today:  ${today[index] ?? 'nothing'}\n  before: ${other[index] ?? 'nothing'}`;
  return undefined;
}
