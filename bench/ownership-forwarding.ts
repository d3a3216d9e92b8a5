import { type Attempt, lastFailureMs, NewConnections } from '../test/support/clients/new-connections.ts';
import { missingPrograms } from '../test/support/kubernetes-programs.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { NO_RELEASED, releasedBinary } from '../test/support/released.ts';
import { BINARY } from '../test/support/scenario.ts';
import { sleep } from '../test/support/wait.ts';
import { type Figures, IS_TRIAL, sized } from './harness.ts';
import { FAULTS, type Fault } from './node-faults/faults.ts';
import { FAMILIES, OWNER, protocolsOf, SERVICES, type Service, vipOf } from './node-faults/services.ts';
import { CLIENT_IPS, Site } from './node-faults/site.ts';

/**
 * Measures the time from a fault of one node until no new connection fails, beside the last release. Every node has pods. $CASES is a regular
 * expression that selects cases by `N-hosts/fault`, and $ROUNDS repeats them.
 */

export const LONGEST_MIN = 30;

const HOST_COUNTS = [3, 2, 10];
const DEFAULT_CASES = '^3-|^2-.*(tunnel|owner-forward)|^10-.*(bridge|power)';
const SELECTED = new RegExp(process.env['CASES'] ?? (IS_TRIAL ? '^2-.*tunnel' : DEFAULT_CASES));
const ROUNDS = Number(process.env['ROUNDS'] ?? 1);

const GOALS_S = { TCP: 3, UDP: 15 };
/** Clients are served for this long before the fault. The checks that follow a change end within that time. */
const REST_MS = sized(6_000, 100);
/** The interval of the probes at rest. The fault begins at a random point in it. */
const TURN_MS = sized(5_000, 10);
const FAULT_MS = sized(30_000, 2_000);
/** If a connection fails in this last part of the fault, the losses count as endless. */
const TAIL_MS = sized(5_000, 1_000);
/** A shutdown waits for open connections. */
const IDLE_CONNECTIONS = 5;

/** Each has its own connections. */
const STREAMS = SERVICES.flatMap((service) =>
  protocolsOf(service).flatMap((protocol) => FAMILIES.map((family) => ({ service, protocol, family }))),
);

/** `seconds` is infinite if the losses did not end. `share` of the connections at the end failed. */
type Outcome = { readonly seconds: number; readonly share: number };
/** By index of `STREAMS`. */
type Round = readonly Outcome[];

export async function run(figures: Figures): Promise<void> {
  const skip = NO_RELEASED || missingPrograms('kube-apiserver', 'etcd', 'kube-proxy');
  if (skip !== false) return void process.stderr.write(`ownership-forwarding is skipped: it ${skip}\n`);
  const all = HOST_COUNTS.flatMap((hosts) =>
    Object.entries(FAULTS).map(([name, fault]) => ({ name: `${hosts}-hosts/${name}`, hosts, fault })),
  );
  const cases = all.filter(({ name }) => SELECTED.test(name));
  if (cases.length === 0) throw new Error(`CASES matches none of ${all.map(({ name }) => name).join(', ')}`);
  const released = releasedBinary();
  for (const [hosts, ofSize] of Map.groupBy(cases, (each) => each.hosts)) {
    await using site = await Site.start(hosts);
    for (const { name, fault } of ofSize) {
      const [present, former]: [Round[], Round[]] = [[], []];
      for (let round = 0; round < ROUNDS; round++) {
        const delayMs = Math.random() * TURN_MS;
        present.push(await measure(site, BINARY, fault, delayMs));
        former.push(await measure(site, released, fault, delayMs));
      }
      for (const service of SERVICES) {
        const outcomes = outcomesOf(service, present);
        figures.record({
          bench: 'ownership',
          case: `${name}, ${service.title}: time until no connection fails`,
          value: Math.max(...outcomes.map(({ seconds }) => seconds)),
          unit: 's',
          target: fault.isBeyondLbd?.(service) ? undefined : { atMost: GOALS_S[protocolsOf(service)[0]] },
          against: `${textOf(outcomes)}; last release: ${textOf(outcomesOf(service, former))}`,
        });
      }
    }
  }
}

async function measure(site: Site, binary: string, fault: Fault, delayMs: number): Promise<Round> {
  const { lab, hosts, client } = site.cluster;
  await site.startLbd(binary);
  await site.untilPlaced();
  await using connections = await NewConnections.start(client, {
    targets: STREAMS.map(({ service, family, protocol }) => ({
      ip: vipOf(service, family, hosts),
      port: 80,
      protocol,
    })),
    sources: CLIENT_IPS,
    idle: IDLE_CONNECTIONS,
  });
  await connections.untilNoneFails(labTimeMs(), { quietMs: REST_MS });
  await sleep(delayMs);
  await site.untilPlaced();
  const startMs = labTimeMs();
  const repair = await fault.start(lab.host(fault.on === 'owner' ? OWNER : 'h2'), site);
  const attempts = await connections.between(startMs, startMs + FAULT_MS);
  await site.removeLbd();
  await repair();
  return STREAMS.map((_, index) =>
    outcomeOf(
      attempts.filter(({ target }) => target === index),
      startMs,
    ),
  );
}

function outcomeOf(attempts: readonly Attempt[], startMs: number): Outcome {
  const tail = attempts.filter(({ startedMs }) => startedMs > startMs + FAULT_MS - TAIL_MS);
  const share = tail.filter(({ node }) => node === undefined).length / tail.length;
  return {
    seconds: share === 0 ? lastFailureMs(attempts, startMs) / 1_000 : Number.POSITIVE_INFINITY,
    share,
  };
}

/** The median round for each of `FAMILIES`. Of two rounds in the middle, the worse counts. */
function outcomesOf(service: Service, rounds: readonly Round[]): readonly Outcome[] {
  return STREAMS.flatMap((stream, index) => {
    if (stream.service !== service || stream.protocol !== protocolsOf(service)[0]) return [];
    const outcomes = rounds.flatMap((round) => round[index] ?? []);
    outcomes.sort((left, right) => left.share - right.share || left.seconds - right.seconds);
    return outcomes[Math.floor(outcomes.length / 2)] ?? [];
  });
}

function textOf(outcomes: readonly Outcome[]): string {
  const texts = outcomes.map(({ seconds, share }) =>
    share === 0 ? `${seconds.toFixed(1)} s` : `no end (${Math.round(100 * share)} % fail)`,
  );
  return texts.map((text, index) => `${FAMILIES[index]} ${text}`).join(', ');
}
