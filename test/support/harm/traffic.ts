import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import type { Policy } from '../stand-ins/kube-proxy.ts';
import { waitFor } from '../wait.ts';
import type { Role } from './matrix.ts';
import type { LastFailure } from './recovery.ts';
import { classText, type Harm, type Losses, type TrafficClass } from './verdict.ts';

/** The clients of the fault matrix: established TCP connections and UDP flows to each VIP, and a steady rate of new connections. */

const PROGRAM = fileURLToPath(new URL('traffic-program.ts', import.meta.url));
const POLL_MS = 250;

/** The source port modulo this number selects the pod, so that chance has no part in it. */
export const POD_SLOTS = 4;
export const PODS = 3;
export const FLOWS_PER_POD = 4;
/** Each round opens `PODS` new connections to each VIP. */
export const ROUND_MS = 250;

/** How many new connections each VIP gets in this time. */
export function connectionsIn(ms: number): number {
  return (PODS * ms) / ROUND_MS;
}

export type Vip = Pick<TrafficClass, 'service'> & {
  readonly ip: string;
  readonly role: Role;
  readonly policy: Policy;
};

export type Flow = {
  readonly vip: string;
  readonly protocol: 'tcp' | 'udp';
  /** The node of the pod that answered first. */
  readonly pod: string | undefined;
  readonly heardAtMs: number;
  readonly isReset: boolean;
};

/** Times are `labTimeMs()`. */
export type Snapshot = {
  readonly atMs: number;
  readonly flows: readonly Flow[];
  /** The new connections that have failed. */
  readonly failures: readonly { readonly vip: string; readonly startedMs: number }[];
  /** All new connections that started before this time have a result. */
  readonly decidedUntilMs: number;
  /** The last round without a failure, with the nodes of the pods that answered at each VIP. */
  readonly cleanRound:
    | { readonly startedMs: number; readonly pods: Readonly<Record<string, readonly (string | undefined)[]>> }
    | undefined;
};

export class Traffic {
  readonly #program: LabProcess;
  readonly #vips: readonly Vip[];
  readonly #hangMs: number;
  /** Indexes of flows. */
  readonly #hanging = new Set<number>();
  #openedAtMs = 0;
  #asked = 0;

  private constructor(program: LabProcess, vips: readonly Vip[], hangMs: number) {
    this.#program = program;
    this.#vips = vips;
    this.#hangMs = hangMs;
  }

  /** Resolves when all connections are established. `hangMs`: a connection without a reply for this long hangs. */
  static async start(client: LabHost, vips: readonly Vip[], hangMs: number): Promise<Traffic> {
    const program = await client.spawn(favoured([process.execPath, PROGRAM, ...vips.map(({ ip }) => ip)]));
    const traffic = new Traffic(program, vips, hangMs);
    await traffic.untilAllPodsAnswer();
    traffic.#openedAtMs = (await traffic.#snapshot('open')).atMs;
    await traffic.#until('a reply on every connection', ({ flows }) =>
      flows.every(({ pod, isReset }) => pod !== undefined && !isReset),
    );
    return traffic;
  }

  /** Waits for a round in which no new connection fails, and each `Cluster` Service uses at least so many pods. */
  async untilAllPodsAnswer(pods = PODS): Promise<void> {
    const sinceMs = labTimeMs();
    await this.#until(
      'new connections to all VIPs to succeed',
      ({ cleanRound }) =>
        cleanRound !== undefined &&
        cleanRound.startedMs > sinceMs &&
        this.#vips.every(({ ip, policy }) => policy === 'Local' || new Set(cleanRound.pods[ip]).size >= pods),
    );
  }

  /** The connections that hang now count as hanging, whatever happens to them later. */
  async noteHanging(): Promise<void> {
    const { atMs, flows } = await this.#snapshot();
    for (const [index, flow] of flows.entries())
      if (isWaiting(flow, atMs - this.#hangMs)) this.#hanging.add(index);
  }

  /** For a fault that began at `sinceMs` and still lasts. It leaves out the connections that still wait for an answer. */
  async lastFailures(sinceMs: number): Promise<readonly LastFailure[]> {
    const { failures } = await this.#snapshot();
    return this.#vips.map((vip) => ({
      vip,
      afterMs: Math.max(
        0,
        ...failures.flatMap((each) => (each.vip === vip.ip ? each.startedMs - sinceMs : [])),
      ),
    }));
  }

  /** Call this when all has recovered. It waits until the fate of each connection is known. */
  async losses(): Promise<readonly Losses[]> {
    const endMs = labTimeMs();
    const { flows, failures } = await this.#until(
      'a result for every connection',
      ({ atMs, flows, decidedUntilMs }) =>
        decidedUntilMs > endMs &&
        (atMs > endMs + this.#hangMs ||
          flows.every((flow, index) => this.#hanging.has(index) || !isWaiting(flow, endMs))),
    );
    const harmOf = (flow: Flow, index: number): Harm | undefined => {
      if (this.#hanging.has(index) || isWaiting(flow, endMs)) return 'hanging';
      return flow.isReset ? 'reset' : undefined;
    };
    const judged = failures.filter(({ startedMs }) => startedMs > this.#openedAtMs && startedMs < endMs);
    return this.#vips.flatMap(({ ip, role, service, policy }): Losses[] => {
      const established = flows.flatMap((flow, index) => {
        const pod = policy === 'Cluster' && flow.pod !== undefined ? { pod: flow.pod } : {};
        const trafficClass = { role, service, traffic: flow.protocol, ...pod };
        return flow.vip === ip ? [{ trafficClass, harm: harmOf(flow, index) }] : [];
      });
      const failed = judged.filter(({ vip }) => vip === ip).length;
      return [...tally(established), { role, service, traffic: 'new', reset: 0, hanging: 0, failed }];
    });
  }

  async #until(describe: string, isDone: (snapshot: Snapshot) => boolean): Promise<Snapshot> {
    const probe = async () => {
      const snapshot = await this.#snapshot();
      if (isDone(snapshot)) return snapshot;
      const { atMs, cleanRound, failures } = snapshot;
      throw new Error(JSON.stringify({ atMs, cleanRound, lastFailures: failures.slice(-10) }));
    };
    return waitFor(probe, { describe, everyMs: POLL_MS });
  }

  async #snapshot(request = String(++this.#asked)): Promise<Snapshot> {
    this.#program.write(`${request}\n`);
    const line = await this.#program.waitForLine((text) => text.startsWith(`${request} `));
    return JSON.parse(line.slice(request.length));
  }
}

/** Whether the flow is open and has had no reply since then. A UDP flow stays open after it has moved. */
function isWaiting({ protocol, isReset, heardAtMs }: Flow, sinceMs: number): boolean {
  return heardAtMs < sinceMs && (protocol === 'udp' || !isReset);
}

function tally(
  flows: readonly { readonly trafficClass: TrafficClass; readonly harm: Harm | undefined }[],
): readonly Losses[] {
  const classes = new Map<string, Losses>();
  for (const { trafficClass, harm } of flows) {
    const key = classText(trafficClass);
    const losses = classes.get(key) ?? { ...trafficClass, reset: 0, hanging: 0, failed: 0 };
    classes.set(key, harm === undefined ? losses : { ...losses, [harm]: losses[harm] + 1 });
  }
  return [...classes.values()];
}
