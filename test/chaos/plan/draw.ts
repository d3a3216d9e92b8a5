/** Draws the steps of a seed. Pure. */

import { type Random, seededRandom } from '../../../src/lib/prng.ts';
import { Model, merged, NEEDS_API } from './model.ts';
import {
  CLUSTER_SETTINGS,
  CONFIG_SETTINGS,
  NODE_SETTINGS,
  SERVICE_SETTINGS,
  type Settings,
  type SettingTable,
} from './settings.ts';
import {
  FLUSH_TARGETS,
  FORWARDING_FAULTS,
  MAX_HOSTS,
  NICS,
  SERVICE_NAMES,
  SILENT_FAULTS,
  type Step,
  stepOf,
  type Verb,
} from './steps.ts';

const ROUNDS_PER_RESTART = 8;
const ROUNDS_PER_PAIR = 3;
const ROUNDS_PER_ROUTE_CHANGE = 4;
const ROUNDS_PER_NODE_FAULT = 2;
/** How long new connections may fail after a fault of one node, and how long if its VIPs must leave. */
const RECOVERY_S = { pods: '10', vips: '30' };
/** The Services that are put on one active-active VIP. Independent settings would rarely do that. */
const SHARERS = SERVICE_NAMES.slice(-3);
/** The Services that a pair resets, so that its operation has VIPs to move. The first is routed. */
const MOVERS = SERVICE_NAMES.slice(0, 4);

/** The routine operations of pairs. `owner` has the VIPs, and `broken` has the silent fault. */
const OPERATIONS: Readonly<Record<string, (owner: string, broken: string) => Step>> = {
  cordon: (owner) => stepOf('node', owner, '', { cordoned: 'true' }),
  drain: (owner) => stepOf('drain', owner),
  rebalance: (_, broken) => stepOf('rebalance', broken),
  failback: (_, broken) => stepOf('undrain', broken),
  restart: (owner) => stepOf('restart', owner),
  failover: (owner) => stepOf('power-off', owner),
};

type Focus = { readonly host: string; readonly service: string };
type Event = readonly [weight: number, draw: () => Step | readonly Step[]];

/** The plan of a seed. It asks `hasTime` before each round, so a longer run begins with the rounds of a shorter one. */
export function* drawPlan(seed: number, hasTime: (round: number) => boolean): Generator<Step> {
  const dice = new Dice(seededRandom(seed));
  const hosts = 1 + (seed % MAX_HOSTS);
  const settings = merged(dice.settings(CLUSTER_SETTINGS), hosts === 1 ? { released: '' } : {});
  const first = stepOf('hosts', String(hosts), '', settings);
  const model = new Model(first);
  yield first;
  for (const step of new Rounds(dice, model).all(hasTime)) if (model.apply(step)) yield step;
}

class Dice {
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  chance(probability: number): boolean {
    return this.#random() < probability;
  }

  pick<T>(choices: readonly T[]): T {
    const choice = choices[Math.floor(this.#random() * choices.length)];
    if (choice === undefined) throw new Error('there is nothing to pick from');
    return choice;
  }

  settings(table: SettingTable): Settings {
    return merged(
      {},
      Object.fromEntries(Object.entries(table).map(([key, { values }]) => [key, this.pick(values)])),
    );
  }

  /** One setting with a new value. */
  change(table: SettingTable, current: Settings): Settings {
    for (;;) {
      const [key, { values }] = this.pick(Object.entries(table));
      const value = this.pick(values);
      if (value !== (current[key] ?? '')) return { [key]: value };
    }
  }
}

/** The caller applies each step to the model before it asks for the next. */
class Rounds {
  readonly #dice: Dice;
  readonly #model: Model;

  constructor(dice: Dice, model: Model) {
    this.#dice = dice;
    this.#model = model;
  }

  *all(hasTime: (round: number) => boolean): Generator<Step> {
    yield stepOf('config', '', '', this.#dice.settings(this.#usable(CONFIG_SETTINGS)));
    for (const name of SERVICE_NAMES) if (!SHARERS.includes(name)) yield this.#editService(name);
    yield* this.#shareVip();
    yield stepOf('check');
    for (let round = 1; hasTime(round); round++) {
      const hasPair = round % ROUNDS_PER_PAIR === 0 && this.#model.hosts.length > 1 && !this.#isMixed;
      yield* hasPair ? this.#pair() : this.#round();
      if (round % ROUNDS_PER_ROUTE_CHANGE === 1) yield* this.#changeStaticRoute();
      if (round % ROUNDS_PER_NODE_FAULT === 0 && this.#model.hosts.length > 1) yield* this.#breakNode();
      if (round % ROUNDS_PER_RESTART === 0) yield stepOf('check-restart');
    }
    yield stepOf('check-baseline');
  }

  *#round(): Generator<Step> {
    const dice = this.#dice;
    const focus = this.#focus();
    const isOffline = dice.chance(0.1);
    if (isOffline) yield stepOf('api-cut', dice.pick(['', focus.host]));
    yield* this.#burst(focus, isOffline);
    if (!this.#model.isHealthy) {
      yield stepOf('wait', dice.pick(['0', '1', '4', '8']));
      if (dice.chance(0.5)) yield* this.#burst(focus, isOffline);
      if (isOffline) yield stepOf('heal', 'hosts');
      if (isOffline || dice.chance(0.7)) yield stepOf('check');
      yield stepOf('heal');
    }
    yield stepOf('check');
  }

  /** Adds or deletes the static route in a cluster at rest. Any other event would make lbd notice the route, too. */
  *#changeStaticRoute(): Generator<Step> {
    const { staticRouteHost, hosts } = this.#model;
    yield stepOf('wait', '6');
    if (staticRouteHost !== undefined)
      return yield* [stepOf('delete-route', staticRouteHost), stepOf('check')];
    yield stepOf('add-route', this.#dice.pick(hosts).name);
    // With the usual patience, a periodic check would hide a missed notification.
    yield stepOf('check', '5');
  }

  /** One lasting fault in a cluster at rest, so that the check can be short. Some Services have a pod on every node. */
  *#breakNode(): Generator<Step> {
    const dice = this.#dice;
    const names = this.#model.hosts.map(({ name }) => name);
    const fault = dice.pick([...FORWARDING_FAULTS, 'tunnel']);
    for (const name of MOVERS)
      if (this.#model.services.has(name)) yield stepOf('service', name, '', { pods: names.join() });
    yield stepOf('check');
    yield stepOf(fault === 'tunnel' ? 'break' : 'no-forward', dice.pick(names), fault);
    yield stepOf('check', RECOVERY_S[['tunnel', 'bridge', 'refuse'].includes(fault) ? 'pods' : 'vips']);
    yield stepOf('heal');
    yield stepOf('check');
  }

  /** A routine operation beside a silent fault on another host. Pods move afterwards, so that stale rules show. */
  *#pair(): Generator<Step> {
    const dice = this.#dice;
    const names = this.#model.hosts.map(({ name }) => name);
    const broken = dice.pick(names);
    const owner = dice.pick(names.filter((name) => name !== broken));
    const [operation, operate] = dice.pick(Object.entries(OPERATIONS));
    const fault = dice.pick(SILENT_FAULTS);
    yield* this.#gatherVips(owner, broken, operation === 'failback' ? broken : undefined);
    const spare = names.filter((name) => name !== owner && name !== broken);
    // This makes the broken host the next choice for every VIP. Otherwise the hash decides.
    if (dice.chance(0.5)) for (const name of spare) yield stepOf('node', name, '', { cordoned: 'true' });
    yield stepOf('check');
    yield stepOf('break', broken, fault);
    // A target may rely on a test that is 3 s old.
    yield stepOf('wait', dice.pick(['4', '8']));
    yield operate(owner, broken);
    // Otherwise the check could pass before a failback has begun.
    yield stepOf('wait', '10');
    const others = spare.length > 0 ? [dice.pick(spare)] : fault === 'tunnel' ? [owner] : [];
    const pods = [...others, broken].join();
    for (const name of MOVERS) yield stepOf('service', name, '', { pods });
    yield stepOf('check', '90');
    yield stepOf('heal');
    yield stepOf('check');
  }

  /** Makes the Nodes equal, and moves the VIPs to `owner`. The host `preferred` stays drained, so that an undrain starts a failback. */
  *#gatherVips(owner: string, broken: string, preferred: string | undefined): Generator<Step> {
    const { hosts, config } = this.#model;
    // With these settings, a cordon or a rebalance would move nothing.
    for (const key of ['prefer', 'noKeep'] as const)
      if (config[key]) yield stepOf('config', '', '', { [key]: '' });
    for (const { name, node } of hosts) {
      const fast = name === (preferred ?? owner) ? 'true' : '';
      yield stepOf('node', name, '', changesTo({ edge: 'true', fast }, node));
      yield stepOf(name === owner ? 'undrain' : 'drain', name);
    }
    for (const name of MOVERS) {
      const isRouted = name === MOVERS[0];
      const wanted = {
        pods: [owner, broken].join(),
        pool: isRouted ? 'routed' : 'lan',
        spread: 'false',
        prefer: isRouted || preferred !== undefined ? 'fast' : '',
        dual: this.#dice.pick(SERVICE_SETTINGS.dual.values),
      };
      yield stepOf('service', name, '', changesTo(wanted, this.#model.service(name)));
    }
    yield stepOf('wait', '3');
    for (const { name } of hosts) if (name !== owner && name !== preferred) yield stepOf('undrain', name);
  }

  get #isMixed(): boolean {
    return this.#model.hosts.some(({ isReleased }) => isReleased);
  }

  #usable(table: SettingTable): SettingTable {
    return Object.fromEntries(Object.entries(table).filter(([, { isNew }]) => !(isNew && this.#isMixed)));
  }

  #focus(): Focus {
    return { host: this.#dice.pick(this.#model.hosts).name, service: this.#dice.pick(SERVICE_NAMES) };
  }

  /** Most events of a round have the same focus, because unrelated events rarely reveal anything. */
  *#burst(focus: Focus, isOffline: boolean): Generator<Step> {
    const dice = this.#dice;
    for (let left = dice.pick([1, 2, 3, 4, 5]); left > 0;) {
      const events = this.#events(dice.chance(0.6) ? focus : this.#focus());
      const draw = dice.pick(events.flatMap(([weight, each]) => Array.from({ length: weight }, () => each)));
      const steps = [draw()].flat();
      if (isOffline && steps.some(({ verb }) => NEEDS_API.includes(verb))) continue;
      yield* steps;
      left -= 1;
    }
  }

  #events({ host, service }: Focus): readonly Event[] {
    const [dice, model] = [this.#dice, this.#model];
    const onHost =
      (verbs: readonly Verb[], details = ['']) =>
      () =>
        stepOf(dice.pick(verbs), host, dice.pick(details));
    const nic = dice.pick(NICS);
    return [
      [14, () => this.#editService(service)],
      [7, () => SERVICE_NAMES.filter(() => dice.chance(0.3)).map((name) => this.#editService(name))],
      [3, () => this.#shareVip()],
      [4, () => stepOf(dice.pick(['delete', 'recreate']), service)],
      [9, () => stepOf('node', host, '', dice.change(this.#usable(NODE_SETTINGS), model.host(host).node))],
      [9, () => stepOf('config', '', '', dice.change(this.#usable(CONFIG_SETTINGS), model.config))],
      [3, onHost(['drain'])],
      [6, onHost(['undrain', 'undrain', 'rebalance'])],
      [6, onHost(['restart', 'kill'])],
      [2, onHost(['upgrade'])],
      [5, onHost(['stop', 'shut-down', 'power-off'])],
      [6, onHost(['cable', 'silence', 'link-down', 'replug'], NICS)],
      [4, onHost(['flush'], FLUSH_TARGETS)],
      [4, onHost(['no-forward'], FORWARDING_FAULTS)],
      [3, onHost(['delete-node', 'api-cut'])],
      [3, () => stepOf(dice.pick(['api-cut', 'api-restart', 'router-restart']))],
      // A switch reboots.
      [1, () => model.hosts.map(({ name }) => stepOf('cable', name, nic))],
    ];
  }

  /** Resets the sharers' settings, and gives each of them pods on one or two hosts. */
  #shareVip(): readonly Step[] {
    const [dice, model] = [this.#dice, this.#model];
    const common = { key: 'd', pool: 'lan', spread: 'true', dual: dice.pick(SERVICE_SETTINGS.dual.values) };
    const anyHost = () => dice.pick(model.hosts).name;
    return SHARERS.map((name) => {
      const current: Settings = model.service(name);
      const wanted = {
        ...common,
        pods: [...new Set(Array.from({ length: dice.pick([1, 1, 2]) }, anyHost))].join(),
        policy: dice.chance(0.8) ? 'Local' : '',
        protocols: current['protocols'] ?? dice.pick(SERVICE_SETTINGS.protocols.values),
      };
      return stepOf('service', name, '', changesTo(wanted, current));
    });
  }

  /** Creates the Service if it does not exist. */
  #editService(name: string): Step {
    const dice = this.#dice;
    const pods = this.#model.hosts
      .filter(() => dice.chance(0.7))
      .map((host) => host.name + (dice.chance(0.2) ? dice.pick([':unready', ':terminating']) : ''))
      .join();
    const current = this.#model.services.get(name);
    if (current === undefined)
      return stepOf('service', name, '', { pods, ...dice.settings(this.#usable(SERVICE_SETTINGS)) });
    return stepOf(
      'service',
      name,
      '',
      dice.chance(0.3) ? { pods } : dice.change(this.#usable(SERVICE_SETTINGS), current),
    );
  }
}

/** Removes all other settings. It has only changes, because the oracle excuses broken connections after a step that names a pool or a key. */
function changesTo(wanted: Settings, current: Settings): Settings {
  const all = { ...Object.fromEntries(Object.keys(current).map((key) => [key, ''])), ...wanted };
  return Object.fromEntries(Object.entries(all).filter(([key, value]) => value !== (current[key] ?? '')));
}
