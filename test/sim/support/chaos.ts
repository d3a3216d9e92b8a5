import assert from 'node:assert/strict';
import { LABEL_CHANGE_DELAY_MS } from '../../../src/election/ownership/failback.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { FAILURE_TOLERANCE_MS } from '../../../src/election/wire/failure.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { excludingSelector } from '../../../src/placement/node-choice.ts';
import type { CheckOptions } from './check.ts';
import type { SimHost } from './host.ts';
import { STRICT } from './invariants.ts';
import { poolChoice } from './node-labels.ts';
import { forbidOrphans } from './orphans.ts';
import { allAlive } from './partition.ts';
import { type Cluster, disagreement, mostMoves, seedsOf, vips } from './scenario.ts';
import { World, type WorldOptions } from './world.ts';

/**
 * A cluster with random faults, several at once, all derived from one seed. The invariants are checked throughout. At the
 * end all faults are repaired, and then each address must have one owner on which all hosts agree.
 */

const NEVER = Number.NEGATIVE_INFINITY;
const FAULTS_FOR_MS = 60_000;
const LIFETIMES_MS = [5_000, 10_000, 30_000];
/** The longest lifetime, plus the delay of the kernel's expiry, plus one settle time. */
const REST_MS = 45_000;
const QUIET_MS = 5_000;
/** With several faults at once, a host may have to wait for the longest lifetime, and then for standbys that rank before it. */
const ORPHAN_MS = 45_000;
/** How long two hosts may answer for one address after one of them came back. */
const RETURN_MS = 2_000;

/** Two hosts that started during a partition find each other through their seeds, which they contact at least every 12 s. */
const SEEDS_MS = 15_000;

const CHOICES = [
  undefined,
  poolChoice('dmz'),
  poolChoice('dmz', 'fast'),
  poolChoice(undefined, 'fast', 'medium'),
];

export type ChaosResult = {
  /** A hash of all events in order. */
  readonly trace: number;
  readonly log: readonly string[];
  readonly hosts: number;
  readonly simulatedMs: number;
};

/** What a test adds to the random cluster. */
export type ChaosExtra = {
  readonly hosts?: number;
  readonly check?: CheckOptions;
  /** Most addresses have label selectors. Labels change, and hosts learn of that late or lose the API server. */
  readonly hasSelectors?: boolean;
  /** Called before each fault with the world. */
  readonly disturb?: (world: World) => void;
  /** Called when all faults are repaired. */
  readonly calm?: (world: World) => void;
};

export function chaos(seed: number, extra: ChaosExtra = {}): ChaosResult {
  const run = new Chaos(seed, extra);
  try {
    run.faults();
    run.rest();
  } catch (error) {
    const what = error instanceof Error ? error.message : String(error);
    throw new Error(`seed ${seed}: ${what}\n${run.log.join('\n')}`, { cause: error });
  }
  const { trace, hosts, now } = run.world;
  return { trace: trace >>> 0, log: run.log, hosts: hosts.length, simulatedMs: now };
}

/** A host has at most one fault of each kind at a time. */
type Slot = 'machine' | 'port' | 'management' | 'drain' | 'api';
type Trouble = { readonly slot: Slot; readonly begin: () => void; readonly end: () => void };

export class Chaos {
  readonly world: World;
  readonly log: string[] = [];
  readonly #random: Random;
  readonly #ips: readonly Ip[];
  /** The current faults, each with the function that repairs it. */
  readonly #troubled = new Map<string, () => void>();
  /** By the names of two hosts: until when gossip between them was blocked. */
  readonly #blockedUntil = new Map<string, number>();
  /** For each pair of hosts, the last time at which a claim could not get from one to the other. */
  readonly #unreachedAt = new Map<string, number>();
  /** When loss was last so high that others may have replaced healthy hosts. */
  #stormedAt = NEVER;
  #nodesOf = new Map<Ip, ReadonlySet<string>>();
  readonly #extra: ChaosExtra;

  constructor(seed: number, extra: ChaosExtra = {}) {
    this.#extra = extra;
    this.#random = seededRandom(seed ^ 0x3c6ef372);
    const options = this.#options(seed);
    this.world = new World(options);
    this.#ips = vips(1 + this.#upTo(3 * options.hosts));
    // A lost packet may be a neighbour's report that it heard the owner later.
    const unheardMs = options.lan?.loss === 0 ? FAILURE_TOLERANCE_MS + STRICT.unheardMs : 100;
    this.world.invariants.limits = { ...STRICT, unheardMs };
    this.world.invariants.doubleLimit = (ip, hosts) => this.#doubleLimit(ip, hosts);
    if (extra.hasSelectors === true) {
      const choices = new Map(this.#ips.map((ip) => [ip, this.#pick(CHOICES)]));
      this.world.choiceOf = (ip) => choices.get(ip);
      this.#relabel(0);
    }
    this.world.want(this.#ips);
    forbidOrphans(this.world, ORPHAN_MS);
    const { hosts, management, gateway } = options;
    this.#say(
      `${hosts} hosts, ${this.#ips.length} addresses, ${management ?? 'one network'}, gateway ${gateway}`,
    );
    this.#say(`loss ${options.lan?.loss}, lifetime ${options.host?.lifetimeMs}`);
  }

  /** Injects one fault after the other, and repairs each a while later. */
  faults(): void {
    const { world } = this;
    for (const host of world.hosts) host.start(seedsOf(world));
    world.run(this.#random() < 0.7 ? 8_000 : 1_000);
    const endAt = world.now + FAULTS_FOR_MS;
    while (world.now < endAt) {
      this.#extra.disturb?.(world);
      if (this.#extra.hasSelectors === true) this.#labels();
      this.#something();
      world.run(this.#random() < 0.3 ? 50 * this.#random() : 4_000 * this.#random());
    }
  }

  rest(): void {
    const { world } = this;
    this.#say('all is made right');
    for (const end of [...this.#troubled.values()]) end();
    this.#extra.calm?.(world);
    const cluster: Cluster = { world, ips: this.#ips, first: this.#ips[0] ?? ('' as Ip) };
    if (this.#extra.hasSelectors === true) this.#allowEverywhere();
    world.run(REST_MS);
    if (this.#extra.hasSelectors === true) this.#endFailbacks();
    assert.equal(disagreement(cluster), undefined);
    assert.ok(allAlive(world), 'somebody is not alive to somebody');
    // Don't check the client's ARP cache: after a cut, the client resolves stale entries itself.
    for (const client of world.clients) {
      for (const ip of this.#ips) {
        const holder = world.host(client.judge.holder(ip) ?? 0);
        assert.ok(this.#nodesOf.get(ip)?.has(holder.name) ?? true, `${ip} is on ${holder.name}`);
        const excluding = excludingSelector(world.choiceOf(ip), world.labels.labels?.get(holder.name));
        assert.equal(excluding?.name, undefined, `${ip} is on ${holder.name}`);
        assert.ok(
          holder.process?.check?.state.isPassing ?? true,
          `${ip} is on ${holder.name}, whose check fails`,
        );
      }
    }
    world.measure();
    world.run(QUIET_MS);
    assert.equal(mostMoves(cluster, this.#ips), 0, 'moved at rest');
  }

  /** The last labels allow a host for each address. */
  #allowEverywhere(): void {
    const { hosts } = this.world;
    const needed = this.#ips.map((ip) =>
      hosts.findIndex(({ name }) => this.#nodesOf.get(ip)?.has(name) ?? true),
    );
    this.#relabel(0, needed);
  }

  /** A failback may be due in up to an hour, and would count as a move at rest. */
  #endFailbacks(): void {
    for (const { process } of this.world.hosts) process?.command('rebalance');
    this.world.run(2 * LABEL_CHANGE_DELAY_MS);
  }

  #options(seed: number): WorldOptions {
    const { check } = this.#extra;
    const some = this.#pick([2, 3, 3, 4, 5, 5, 6, 7, 8, 10, 10, 15]);
    const hosts = this.#extra.hosts ?? some;
    const gateway = this.#random() < 0.5;
    // As in a cluster in which some kernels lack support for the pulse.
    const pulses = this.#random() < 0.7 ? 1 : 0.5;
    const hasPulse = Array.from({ length: hosts }, () => this.#random() < pulses);
    const management = this.#pick([undefined, undefined, undefined, 'segment', 'gossip'] as const);
    return {
      seed,
      hosts,
      gateway,
      clients: 2,
      lan: { loss: this.#pick([0, 0, 0, 0.01, 0.05]) },
      host: {
        lifetimeMs: this.#pick(LIFETIMES_MS),
        reference: gateway,
        hasPulse: (index) => hasPulse[index] !== false,
        ...(check && { check }),
      },
      ...(management === undefined ? {} : { management }),
    };
  }

  /** Two hosts may answer at once while one of them cannot know of the other's claim, and shortly after that. */
  #doubleLimit(ip: Ip, hosts: readonly SimHost[]): number | undefined {
    const { world } = this;
    if (hosts.some((host) => !host.isRunning)) return Number.POSITIVE_INFINITY;
    if (this.#cannotTell(ip, hosts)) return Number.POSITIVE_INFINITY;
    if (hosts.some((host) => !knowsAll(host, hosts))) return SEEDS_MS;
    const isBack = hosts.some((host) => {
      const startedAt = host.process?.startedAt ?? 0;
      return world.now - Math.max(world.changedAt(host), startedAt) < RETURN_MS;
    });
    const wasStormy = this.#troubled.has('storm') || world.now - this.#stormedAt < RETURN_MS;
    return isBack || wasStormy || this.#mayMissHandOver(ip, hosts) ? RETURN_MS : undefined;
  }

  /**
   * Whether one host has offered the address to the other, and can miss both signs of its acceptance: the reply, which goes over the
   * management network, and the first ARP announcement. The old owner then learns of the hand-over from a later announcement.
   */
  #mayMissHandOver(ip: Ip, hosts: readonly SimHost[]): boolean {
    const { lan, management } = this.world;
    if (management === undefined || lan.settings.loss === 0 || hosts.length !== 2) return false;
    if (hosts.every((host) => management.isIntact(host.portOn('management')))) return false;
    return hosts.some((from) => hosts.some((to) => hasOffered(from, to, ip)));
  }

  /**
   * Whether gossip between the two hosts is blocked, and no third host passes the newer claim on, or did so only a moment ago.
   * Two ARP answers tell neither host whose claim is newer, and neither is isolated.
   */
  #cannotTell(ip: Ip, hosts: readonly SimHost[]): boolean {
    const { now } = this.world;
    const key = nameOf(hosts);
    if (hosts.length !== 2 || now - (this.#blockedUntil.get(key) ?? NEVER) >= RETURN_MS) return false;
    const [older, newer] = hosts.toSorted((one, other) => epochOf(one, ip) - epochOf(other, ip));
    if (older === undefined || newer === undefined) return false;
    if (!this.#canTell(ip, newer, older)) this.#unreachedAt.set(key, now);
    return now - (this.#unreachedAt.get(key) ?? NEVER) < RETURN_MS;
  }

  /**
   * Whether gossip can deliver a claim from one host to another. The new owner notifies the previous one even if it receives nothing
   * from it. Otherwise both directions must work, because a host considers a silent peer dead.
   */
  #canTell(ip: Ip, newer: SimHost, older: SimHost): boolean {
    const isNext = epochOf(newer, ip) === epochOf(older, ip) + 1;
    const told = new Set([newer]);
    for (const from of told) {
      for (const to of this.world.hosts) {
        const isKnown = this.#hears(from, to) || (isNext && from === newer && to === older);
        if (to.isRunning && isKnown && this.#hears(to, from)) told.add(to);
      }
    }
    return told.has(older);
  }

  #hears(to: SimHost, from: SimHost): boolean {
    const { lan, management } = this.world;
    if (lan.carriesGossip(from.port, to.port)) return true;
    return management?.passes(from.portOn('management'), to.portOn('management')) === true;
  }

  // --- faults -------------------------------------------------------------------------------------------------------

  #something(): void {
    const { world } = this;
    const host = world.host(this.#upTo(world.hosts.length));
    const draw = this.#random();
    if (draw < 0.4) this.#machine(host);
    else if (draw < 0.65) this.#network(host);
    else if (draw < 0.75) this.#block(host);
    else if (draw < 0.8) this.#cut();
    else if (draw < 0.85) this.#storm();
    else if (draw < 0.95) this.#order(host);
    else if (this.#extra.check === undefined) this.#endpoints();
    else this.#blackout(this.#extra.check);
  }

  /** All hosts lose power and boot in any order, with lbd before or after the API server. */
  #blackout({ server }: CheckOptions): void {
    const { world } = this;
    this.#say('all hosts lose power');
    for (const { name } of world.hosts) this.#troubled.get(`${name} machine`)?.();
    for (const host of world.hosts) {
      host.powerOff();
      server(host.index).set('down');
    }
    world.run(1_000 + 10_000 * this.#random());
    for (const host of world.hosts.toSorted(() => this.#random() - 0.5)) {
      world.run(5_000 * this.#random() ** 3);
      host.powerOn();
      host.start(seedsOf(world));
      world.queue.in(20_000 * this.#random(), () => server(host.index).set('good'));
    }
  }

  #machine(host: SimHost): void {
    const { world } = this;
    const start = (): void => host.start(seedsOf(world));
    const clockNotices = this.#random() < 0.5;
    const trouble = this.#pick<readonly [string, number, () => void, () => void]>([
      ['is killed', 40_000, () => host.kill(), start],
      ['is killed, and started again', 500, () => host.kill(), start],
      ['is restarted', 3_000, () => host.stopForRestart(), start],
      ['hangs', 12_000, () => host.stopProcess(), () => host.continueProcess()],
      ['hangs a little', 600, () => host.stopProcess(), () => host.continueProcess()],
      ['is paused', 12_000, () => host.pause(), () => host.resume(clockNotices)],
      ['is paused a little', 600, () => host.pause(), () => host.resume(clockNotices)],
      [
        'loses power',
        20_000,
        () => host.powerOff(),
        () => {
          host.powerOn();
          start();
        },
      ],
    ]);
    const [what, limitMs, begin, end] = trouble;
    this.#trouble(host, { slot: 'machine', begin, end }, what, limitMs);
  }

  #network(host: SimHost): void {
    const { lan } = this.world;
    const trouble = this.#pick<readonly [string, number, () => void, () => void]>([
      [
        'is cut off',
        20_000,
        () => lan.setPort(host.port, { up: false }),
        () => lan.setPort(host.port, { up: true }),
      ],
      [
        'is cut off for a moment',
        400,
        () => lan.setPort(host.port, { up: false }),
        () => lan.setPort(host.port, { up: true }),
      ],
      [
        'is deaf',
        10_000,
        () => lan.setPort(host.port, { hears: false }),
        () => lan.setPort(host.port, { hears: true }),
      ],
      [
        'is mute',
        10_000,
        () => lan.setPort(host.port, { speaks: false }),
        () => lan.setPort(host.port, { speaks: true }),
      ],
      ['has no carrier', 10_000, () => host.setCarrier(false), () => host.setCarrier(true)],
    ]);
    const [what, limitMs, begin, end] = trouble;
    const { management } = this.world;
    if (management !== undefined && this.#random() < 0.3) {
      const port = host.portOn('management');
      const setUp = (up: boolean) => (): void => management.setPort(port, { up });
      this.#trouble(
        host,
        { slot: 'management', begin: setUp(false), end: setUp(true) },
        'manages nothing',
        15_000,
      );
    } else this.#trouble(host, { slot: 'port', begin, end }, what, limitMs);
  }

  /** Blocks gossip between two hosts, one way or both ways. Other frames pass. */
  #block(host: SimHost): void {
    const { world } = this;
    const other = world.host(this.#upTo(world.hosts.length));
    if (other === host) return;
    const pairs =
      this.#random() < 0.5
        ? ([[host, other]] as const)
        : ([
            [host, other],
            [other, host],
          ] as const);
    const name = nameOf([host, other]);
    const begin = (): void => {
      for (const [from, to] of pairs) world.lan.block(from.port, to.port);
      this.#blockedUntil.set(name, Number.POSITIVE_INFINITY);
    };
    const end = (): void => {
      for (const [from, to] of pairs) world.lan.unblock(from.port, to.port);
      this.#blockedUntil.set(name, world.now);
    };
    this.#lasting(name, `block ${pairs.length} ways`, begin, end, 20_000);
  }

  #cut(): void {
    const { lan, hosts, clients } = this.world;
    const ports = hosts.map(({ port }) => port).filter(() => this.#random() < 0.5);
    if (clients[1] !== undefined) ports.push(clients[1].port);
    const setGroup = (group: number) => (): void => {
      for (const port of ports) lan.setPort(port, { group });
    };
    this.#lasting('the segment', `is cut: ${ports.join(' ')}`, setGroup(1), setGroup(0), 15_000);
  }

  #storm(): void {
    const { lan, invariants } = this.world;
    const { settings } = lan;
    const { limits } = invariants;
    const begin = (): void => {
      lan.settings = { ...settings, loss: 0.3, latencyMs: 2, jitterMs: 5 };
      // With this much loss, even ARP probes of a live host may get no answer.
      invariants.limits = { ...limits, unheardMs: Number.POSITIVE_INFINITY };
    };
    const end = (): void => {
      lan.settings = settings;
      invariants.limits = limits;
      invariants.lossEnded();
      this.#stormedAt = this.world.now;
    };
    this.#lasting('storm', 'begins', begin, end, 2_000);
  }

  /** An operator's action. */
  #order(host: SimHost): void {
    const { process } = host;
    if (process === undefined || !host.isRunning) return;
    if (this.#random() < 0.3) {
      this.#say(`${host.name} rebalances`);
      process.command('rebalance');
      return;
    }
    const begin = (): void => process.command('drain');
    // A process that was restarted meanwhile is not drained.
    const end = (): void => host.toProcess(() => host.process?.command('undrain'));
    this.#trouble(host, { slot: 'drain', begin, end }, 'is drained', 10_000);
  }

  /** Endpoints of Services with externalTrafficPolicy Local move. */
  #endpoints(): void {
    const { world } = this;
    this.#nodesOf = new Map();
    for (const ip of this.#ips) {
      if (this.#random() < 0.6) continue;
      const nodes = world.hosts.filter(() => this.#random() < 0.5).map(({ name }) => name);
      if (nodes.length > 0) this.#nodesOf.set(ip, new Set(nodes));
    }
    this.#say(`endpoints of ${this.#nodesOf.size} addresses move`);
    const lateMs = this.#random() < 0.5 ? 0 : 1_000;
    world.want(
      this.#ips,
      (ip) => this.#nodesOf.get(ip),
      new Set(),
      () => lateMs * this.#random(),
    );
  }

  #labels(): void {
    const host = this.world.host(this.#upTo(this.world.hosts.length));
    const draw = this.#random();
    if (draw < 0.25) this.#relabel(this.#pick([0, 1_000, 10_000]));
    else if (draw < 0.45) this.#loseApi(host);
    else if (draw < 0.5) for (const each of this.world.hosts) this.#loseApi(each);
  }

  /** `selected`: hosts that get the label of `node_selector` in any case. */
  #relabel(lateMs: number, selected: readonly number[] = []): void {
    const { world } = this;
    const some = (share: number) =>
      world.hosts.map(({ index }) => index).filter(() => this.#random() < share);
    const labelling = { dmz: [...new Set([...some(0.4), ...selected])], fast: some(0.2), medium: some(0.3) };
    this.#say(`labels, up to ${lateMs} ms late: ${JSON.stringify(labelling)}`);
    world.label(labelling, () => lateMs * this.#random());
  }

  #loseApi(host: SimHost): void {
    const [begin, end] = [() => host.setApi(false), () => host.setApi(true)];
    this.#trouble(host, { slot: 'api', begin, end }, 'has no API server', 30_000);
  }

  // --- temporary faults ---------------------------------------------------------------------------------------------

  #trouble(host: SimHost, { slot, begin, end }: Trouble, what: string, limitMs: number): void {
    this.#lasting(host.name, what, begin, end, limitMs, slot);
  }

  #lasting(who: string, what: string, begin: () => void, end: () => void, limitMs: number, slot = ''): void {
    const key = slot === '' ? who : `${who} ${slot}`;
    if (this.#troubled.has(key)) return;
    const ms = limitMs * this.#random();
    this.#say(`${who} ${what} for ${ms.toFixed(0)} ms`);
    begin();
    const stop = (): void => {
      if (this.#troubled.get(key) !== stop) return;
      this.#troubled.delete(key);
      this.#say(`${who} no more: ${what}`);
      end();
    };
    this.#troubled.set(key, stop);
    this.world.queue.in(ms, stop);
  }

  #say(what: string): void {
    this.log.push(`${(this.world?.now ?? 0).toFixed(1).padStart(9)}  ${what}`);
  }

  #upTo(limit: number): number {
    return Math.floor(this.#random() * limit);
  }

  #pick<Value>(values: readonly Value[]): Value {
    const value = values[this.#upTo(values.length)];
    if (value === undefined && !values.includes(value as Value)) throw new Error('nothing to pick from');
    return value as Value;
  }
}

function nameOf(hosts: readonly SimHost[]): string {
  return hosts
    .map(({ name }) => name)
    .toSorted()
    .join(' and ');
}

/** The epoch of the claim that the host knows. */
function epochOf({ process }: SimHost, ip: Ip): number {
  return process?.election.ownership.claims().get(ip)?.epoch ?? 0;
}

function hasOffered({ process }: SimHost, to: SimHost, ip: Ip): boolean {
  return process?.election.ownership.inspect().outgoing.whyOffered(ip, to.name as MemberName) !== undefined;
}

function knowsAll({ process }: SimHost, hosts: readonly SimHost[]): boolean {
  return hosts.every(({ name }) => process?.election.swim.member(name as MemberName) !== undefined);
}
