import { fileURLToPath } from 'node:url';
import { Prober } from '../test/support/clients/prober.ts';
import { Cluster } from '../test/support/cluster.ts';
import { createLab, type Lab } from '../test/support/lab/lab.ts';
import type { NewService } from '../test/support/lab/lab-api.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { type Figures, median, percentile, sized } from './harness.ts';

/**
 * Measures the time from the creation of a Service to its status and to the first ARP answer: with one host and with three
 * that gossip, with an address that lbd chooses and with one that the Service names. A client probes the address every
 * millisecond. `ROUNDS`: number of Services for each case.
 */

const BENCH = 'first-light';
/** `make bench` builds it before. */
export const BINARY = fileURLToPath(new URL('../build/lbd', import.meta.url));
export const POOL = '10.77.0.20-10.77.0.250';
const LOWEST = 20;
const HIGHEST = 250;
const ROUNDS = Number(process.env['ROUNDS'] ?? sized(60, 1));
/** The first Services do not count: connections and compiled code of all processes are still cold. */
const WARM_UP = sized(3, 0);

type Times = { readonly toStatus: readonly number[]; readonly toAnswer: readonly number[] };
/** Times in ms, from sending the request that creates the Service, and from the API server's answer to it. */
export type ServiceTime = {
  readonly toStatus: number;
  readonly toAnswer: number;
  readonly createdToAnswer: number;
};
type Targets = { readonly status?: number; readonly answer?: number };

export async function timeServices(figures: Figures): Promise<void> {
  {
    await using lab = await createLab({ hosts: { api: {}, h1: {}, judge: {} } });
    await lab.startApiServer('api');
    const toml = `[[pool]]\nname = "bench"\naddresses = ["${POOL}"]\n`;
    const lbd = await lab.startLbd('h1', { toml, binary: BINARY });
    await lbd.waitForStatus((status) => status.kubernetes.allocator.self, {
      describe: 'the allocator Lease',
    });
    await timeBoth(figures, lab, 'one host', { status: 12, answer: 16 });
  }
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, pool: [POOL] });
  try {
    await cluster.startAll();
    await timeBoth(figures, cluster.lab, 'three hosts', { answer: 16 });
  } finally {
    await cluster.close();
  }
}

async function timeBoth(figures: Figures, lab: Lab, where: string, targets: Targets): Promise<void> {
  record(figures, where, await timed(lab, 'chosen'), targets);
  record(figures, `${where}, the Service names its address`, await timed(lab, 'named'), { answer: 60 });
}

async function timed(lab: Lab, how: 'chosen' | 'named'): Promise<Times> {
  const toStatus: number[] = [];
  const toAnswer: number[] = [];
  for (let index = 0; index < WARM_UP + ROUNDS; index++) {
    const time = await timeService(lab, how, index);
    if (index < WARM_UP) continue;
    toStatus.push(time.toStatus);
    toAnswer.push(time.toAnswer);
  }
  return { toStatus, toAnswer };
}

/** Times the Service number `index` of its kind. No other Service may have an address of POOL. */
export function timeService(lab: Lab, how: 'chosen' | 'named', index: number): Promise<ServiceTime> {
  // Named addresses are from the other end of the pool, where lbd has not probed any in advance.
  const ip = `10.77.0.${how === 'chosen' ? LOWEST + index : HIGHEST - index}`;
  const annotations = how === 'named' ? { annotations: { 'lbd.io/addresses': ip } } : {};
  return timeCreation(lab, { name: `${how}-${index}`, ...annotations }, ip);
}

/** Creates and times a Service, which must get the VIP `ip`. */
export async function timeCreation(lab: Lab, service: NewService, ip: string): Promise<ServiceTime> {
  await using prober = await Prober.start(lab.host('judge'), { addresses: [ip], intervalMs: 1 });
  const { name } = service;
  const { sentAtMs, answeredAtMs } = await lab.api.createService(service);
  const { addresses, atMs } = await lab.api.waitForAddresses(name);
  if (addresses[0] !== ip) throw new Error(`expected ${ip} for ${name}, got ${addresses[0]}`);
  const answer = await prober.firstAnswer(ip);
  return {
    toStatus: atMs - sentAtMs,
    toAnswer: answer.atMs - sentAtMs,
    createdToAnswer: answer.atMs - answeredAtMs,
  };
}

function record(figures: Figures, where: string, times: Times, targets: Targets): void {
  const each = (name: string, samples: readonly number[], atMost: number | undefined) => {
    const target = atMost === undefined ? undefined : { atMost };
    const figure = { bench: BENCH, unit: 'ms', against: '' };
    figures.record({ ...figure, case: `${where}: ${name}, median`, value: median(samples), target });
    for (const fraction of [0.1, 0.99]) {
      const value = percentile(samples, fraction);
      figures.record({ ...figure, case: `${where}: ${name}, p${fraction * 100}`, value, target: undefined });
    }
  };
  each('created → status written', times.toStatus, targets.status);
  each('created → first ARP answer', times.toAnswer, targets.answer);
}
