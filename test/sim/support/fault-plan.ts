import type { Random } from '../../../src/lib/prng.ts';
import type { SimHost } from './host.ts';
import type { PortId } from './lan.ts';
import type { Link } from './lan-plan.ts';
import { seedsOf } from './scenario.ts';
import type { World } from './world.ts';

/** Faults as data, so that worlds with one network and with two can suffer the same ones. */

const PORT_FAULTS = ['no carrier', 'dead port', 'cannot send', 'cannot receive'] as const;
type PortFault = (typeof PORT_FAULTS)[number];

export const FAULT_KINDS = [
  ...PORT_FAULTS,
  'switch reboots',
  'switch hangs',
  'gateway is down',
  'power loss',
  'lbd crashes',
  'drain',
] as const;

export type Fault = {
  readonly kind: (typeof FAULT_KINDS)[number];
  readonly link: Link;
  readonly host: number;
  readonly atMs: number;
  readonly forMs: number;
  /** For each host, how much later its port on a failing switch stops and returns. */
  readonly stagger: readonly { readonly stopMs: number; readonly returnMs: number }[];
};

export const MAX_RETURN_STAGGER_MS = 7_000;
const MAX_STOP_STAGGER_MS = 40;
const DURATIONS_MS = [1_000, 3_000, 8_000, 20_000];

export function randomFault(random: Random, hosts: number, atMs: number): Fault {
  const pick = <Value>(values: readonly Value[]) => values[Math.floor(random() * values.length)] as Value;
  return {
    kind: pick(FAULT_KINDS),
    link: pick(['data', 'management']),
    host: Math.floor(random() * hosts),
    atMs,
    forMs: pick(DURATIONS_MS),
    stagger: Array.from({ length: hosts }, () => ({
      stopMs: MAX_STOP_STAGGER_MS * random(),
      returnMs: MAX_RETURN_STAGGER_MS * random(),
    })),
  };
}

/** Schedules the faults from now on. They may overlap. In a world with one network, that network has the faults of both. */
export function scheduleFaults(world: World, faults: readonly Fault[]): void {
  const active = new Map<string, number>();
  const isActive = (key: string): boolean => (active.get(key) ?? 0) > 0;
  const during = (key: string, fromMs: number, toMs: number, apply: () => void): void => {
    for (const [ms, change] of [
      [fromMs, 1],
      [toMs, -1],
    ] as const)
      world.queue.in(ms, () => {
        active.set(key, (active.get(key) ?? 0) + change);
        apply();
      });
  };
  const failPort = (kind: PortFault, host: SimHost, link: Link, fromMs: number, toMs: number): void => {
    const has = (each: PortFault): boolean => isActive(`${each} ${host.name} ${link}`);
    during(`${kind} ${host.name} ${link}`, fromMs, toMs, () => {
      if (host.hasCarrierOn(link) === has('no carrier')) host.setCarrier(!has('no carrier'), link);
      const up = !has('no carrier') && !has('dead port');
      world
        .lanOf(link)
        .setPort(host.portOn(link), { up, speaks: !has('cannot send'), hears: !has('cannot receive') });
    });
  };
  const failGateway = (link: Link, fromMs: number, toMs: number): void => {
    const port: PortId | undefined = link === 'data' ? world.gateway : world.managementGateway;
    const key = `gateway ${link}`;
    if (port !== undefined)
      during(key, fromMs, toMs, () => world.lanOf(link).setPort(port, { up: !isActive(key) }));
  };
  const applyToHost = (host: SimHost): void => {
    const has = (kind: Fault['kind']): boolean => isActive(`${kind} ${host.name}`);
    if (has('power loss')) return host.powerOff();
    host.powerOn();
    if (has('lbd crashes')) return host.kill();
    if (host.process === undefined) host.start(seedsOf(world));
    host.process?.command(has('drain') ? 'drain' : 'undrain');
  };
  for (const { kind, atMs, forMs, stagger, ...fault } of faults) {
    const link = world.management === undefined ? 'data' : fault.link;
    const [host, endMs] = [world.host(fault.host), atMs + forMs];
    if (kind === 'switch reboots' || kind === 'switch hangs') {
      const portFault = kind === 'switch reboots' ? 'no carrier' : 'dead port';
      for (const [index, { stopMs, returnMs }] of stagger.entries())
        failPort(portFault, world.host(index), link, atMs + stopMs, endMs + returnMs);
      failGateway(link, atMs, endMs);
    } else if (kind === 'gateway is down') failGateway(link, atMs, endMs);
    else if (kind === 'power loss' || kind === 'lbd crashes' || kind === 'drain')
      during(`${kind} ${host.name}`, atMs, endMs, () => applyToHost(host));
    else failPort(kind, host, link, atMs, endMs);
  }
}
