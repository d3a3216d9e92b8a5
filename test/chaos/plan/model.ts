/** What the steps so far have made of the cluster. It has lbd's inputs, and none of its decisions. Pure. */

import {
  type ConfigSettings,
  listOf,
  type NodeSettings,
  type ServiceSettings,
  type Settings,
} from './settings.ts';
import { NICS, numbered, type Step, type Verb } from './steps.ts';

export type Host = {
  readonly name: string;
  node: NodeSettings;
  /** `stopped`: the host is on, without lbd. */
  state: 'running' | 'stopped' | 'off';
  isDrained: boolean;
  isReleased: boolean;
};
export type Pod = { readonly host: string; readonly state: string };
export type Port = { readonly protocol: string; readonly port: number };

/** The steps after which a host may have lost VIPs, connections or kernel state. */
export const DISRUPTIONS: readonly Verb[] = [
  'stop',
  'shut-down',
  'power-off',
  'cable',
  'silence',
  'link-down',
  'replug',
  'flush',
  'no-forward',
  'break',
];

/** The steps after which the hosts need the API server to catch up. */
export const NEEDS_API: readonly Verb[] = [
  'service',
  'delete',
  'recreate',
  'node',
  'config',
  'delete-node',
  'shut-down',
  'power-off',
  'api-restart',
  'no-forward',
  'break',
  'upgrade',
];

export class Model {
  readonly hosts: readonly Host[];
  readonly hasConfigMap: boolean;
  readonly services = new Map<string, ServiceSettings>();
  readonly history: Step[] = [];
  config: ConfigSettings = {};
  /** The steps that last until `heal`, other than those in `Host.state`. */
  faults: Step[] = [];
  /** The one host whose network configuration has `STATIC_ROUTE`. */
  staticRouteHost: string | undefined;
  #hasUncheckedChange = false;
  /** When each step of `history` began. */
  readonly #timesMs: number[] = [];

  /** Takes the step `hosts`. */
  constructor({ target, settings }: Step) {
    this.hasConfigMap = Boolean(settings['configMap']);
    this.hosts = numbered('h', Number(target)).map((name) => ({
      name,
      node: { edge: 'true' },
      state: 'running',
      isDrained: false,
      isReleased: settings['released'] === name,
    }));
  }

  /** Returns false for a step that is impossible now, such as a restart of a stopped lbd. So a plan stays valid without any line. */
  apply(step: Step, nowMs = 0): boolean {
    const host = this.hosts.find(({ name }) => name === step.target);
    if (!(host === undefined ? this.#applyToCluster(step) : this.#applyToHost(step, host))) return false;
    this.history.push(step);
    this.#timesMs.push(nowMs);
    this.#hasUncheckedChange ||= NEEDS_API.includes(step.verb);
    return true;
  }

  get running(): readonly Host[] {
    return this.hosts.filter(({ state }) => state === 'running');
  }

  /** Egress IPs need `[gossip]`, which a single host lacks. */
  get hasEgress(): boolean {
    return this.hosts.length > 1 && !this.config.noEgress;
  }

  get isHealthy(): boolean {
    return this.faults.length === 0 && this.running.length === this.hosts.length;
  }

  /** What a check can judge. The manual defines the outcome of some single faults, and of few combinations. */
  get scope(): 'everything' | 'clients' | 'nothing' {
    const [fault] = this.faults;
    const down = this.hosts.length - this.running.length;
    if (fault?.verb === 'break')
      return down <= 1 && this.stepsAfter(fault).every(isRoutine) ? 'clients' : 'nothing';
    if (this.running.length === 0 || down + this.faults.length > 1) return 'nothing';
    if (fault === undefined || fault.detail === 'eth1') return 'everything';
    return fault.verb === 'no-forward' || (fault.verb === 'api-cut' && !this.#hasUncheckedChange)
      ? 'clients'
      : 'nothing';
  }

  get silentFault(): Step | undefined {
    return this.faults.find(({ verb }) => verb === 'break');
  }

  stepsAfter(step: Step): readonly Step[] {
    return this.history.slice(this.history.lastIndexOf(step) + 1);
  }

  host(name: string): Host {
    const host = this.hosts.find((each) => each.name === name);
    if (host === undefined) throw new Error(`the plan has no host ${name}`);
    return host;
  }

  service(name: string): ServiceSettings {
    return this.services.get(name) ?? {};
  }

  /** `what` is a fault's verb or its second argument. Without `host`, any host counts. */
  hasFault(what: string, host?: string): boolean {
    return this.faults.some(
      ({ verb, target, detail }) => [verb, detail].includes(what) && target === (host ?? target),
    );
  }

  /** How many such steps were played. */
  count(verbs: readonly Verb[], host?: string): number {
    return this.history.filter(({ verb, target }) => verbs.includes(verb) && target === (host ?? target))
      .length;
  }

  /** When the host's last such step ended: at the next `heal`, or at once if there was none. Minus infinity without such a step. */
  endedAtMs(verbs: readonly Verb[], host: string): number {
    const last = this.history.findLastIndex(({ verb, target }) => verbs.includes(verb) && target === host);
    if (last < 0) return Number.NEGATIVE_INFINITY;
    const heal = this.history.findIndex(({ verb }, index) => index > last && verb === 'heal');
    return this.#timesMs[Math.max(last, heal)] ?? 0;
  }

  /** Kubernetes marks the pods of a NotReady node as not ready. */
  pods(service: string): readonly Pod[] {
    return listOf(this.service(service).pods).flatMap((pod) => {
      const [name, state = 'ready'] = pod.split(':');
      return this.hosts
        .filter((host) => host.name === name)
        .map((host) => ({ host: host.name, state: host.node.notReady ? 'unready' : state }));
    });
  }

  /** The hosts of the pods that kube-proxy uses: ready ones, or else terminating ones. */
  backends(service: string, onlyOn?: string): readonly string[] {
    const pods = this.pods(service).filter(({ host }) => host === (onlyOn ?? host));
    const best = pods.some(({ state }) => state === 'ready') ? 'ready' : 'terminating';
    return pods.filter(({ state }) => state === best).map(({ host }) => host);
  }

  ports(service: string): readonly Port[] {
    const { protocols = 'TCP', ports = `100${service.slice(1)}` } = this.service(service);
    return listOf(protocols).flatMap((protocol) =>
      listOf(ports).map((port) => ({ protocol, port: Number(port) })),
    );
  }

  #applyToCluster(step: Step): boolean {
    const { verb, target, settings } = step;
    switch (verb) {
      case 'service':
        this.services.set(target, merged(this.service(target), settings));
        return true;
      case 'delete':
        return this.services.delete(target);
      case 'recreate':
        return this.services.has(target);
      case 'config':
        this.config = merged(this.config, settings);
        return true;
      case 'api-cut':
        return this.#addFault(step, verb);
      case 'heal':
        for (const host of this.hosts)
          if (this.hasFault('not-ready', host.name)) host.node = merged(host.node, { notReady: '' });
        this.faults = this.faults.filter((fault) => target === 'hosts' && fault.verb === 'api-cut');
        this.#hasUncheckedChange ||= this.hosts.some(({ state }) => state === 'off');
        for (const host of this.hosts) host.state = 'running';
        return true;
      case 'check':
        if (this.scope === 'everything') this.#hasUncheckedChange = false;
        return this.scope !== 'nothing';
      case 'check-restart':
        return this.scope === 'everything';
      case 'check-baseline':
      case 'churn':
        return this.isHealthy;
      default:
        return true;
    }
  }

  #applyToHost(step: Step, host: Host): boolean {
    const { verb, detail } = step;
    const [isOn, isRunning] = [host.state !== 'off', host.state === 'running'];
    switch (verb) {
      case 'node':
        host.node = merged(host.node, step.settings);
        return true;
      case 'drain':
      case 'undrain':
        if (isRunning) host.isDrained = verb === 'drain';
        return isRunning;
      case 'rebalance':
        return isRunning && this.hosts.length > 1;
      case 'upgrade':
        if (!isRunning || !host.isReleased) return false;
        host.isReleased = false;
        return true;
      case 'stop':
        if (isRunning) host.state = 'stopped';
        return isRunning;
      case 'shut-down':
      case 'power-off':
        host.state = 'off';
        this.faults = this.faults.filter((fault) => fault.target !== host.name || fault.detail === '');
        return isOn;
      case 'cable':
      case 'silence':
      case 'link-down':
      case 'no-forward':
        return isOn && this.#addFault(step, detail);
      case 'break':
        // Only a check shows which VIPs worked before.
        if (!this.isHealthy || this.history.at(-1)?.verb !== 'check') return false;
        if (detail === 'not-ready') host.node = merged(host.node, { notReady: 'true' });
        return this.#addFault(step, detail);
      case 'delete-node':
      case 'api-cut':
        return this.#addFault(step, verb);
      case 'replug':
        return isOn && !NICS.some((nic) => this.hasFault(nic, host.name));
      case 'flush':
        return isOn && !this.hasFault(detail, host.name);
      case 'add-route':
        if (!isOn || this.staticRouteHost !== undefined) return false;
        this.staticRouteHost = host.name;
        return true;
      case 'delete-route':
        if (!isOn || this.staticRouteHost !== host.name) return false;
        this.staticRouteHost = undefined;
        return true;
      case 'show':
        return isOn;
      default:
        return isRunning;
    }
  }

  #addFault(step: Step, what: string): boolean {
    if (this.hasFault(what, step.target)) return false;
    this.faults.push(step);
    return true;
  }
}

/** Whether the oracle knows the outcome of this step beside a silent fault. */
function isRoutine({ verb, settings }: Step): boolean {
  const verbs = [
    'service',
    'node',
    'drain',
    'undrain',
    'rebalance',
    'restart',
    'power-off',
    'wait',
    'check',
    'show',
  ];
  return verbs.includes(verb) && Object.keys(settings).every((key) => ['pods', 'cordoned'].includes(key));
}

export function merged(settings: Settings, changes: Settings): Settings {
  return Object.fromEntries(Object.entries({ ...settings, ...changes }).filter(([, value]) => value !== ''));
}
