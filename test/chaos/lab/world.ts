/** A `VipNetworkLab` with BIRD on its router, and the effect of each step on it. */

import { Witness } from '../../support/bgp/bgp-witness.ts';
import type { Lab } from '../../support/lab/lab.ts';
import type { ServiceObject } from '../../support/lab/lab-api.ts';
import { blockForwardChain, type Repair, refuseInPods, setPodBridgeDown } from '../../support/node-faults.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { VipNetworkLab } from '../../support/vip-network-lab.ts';
import { sleep } from '../../support/wait.ts';
import { FAMILIES } from '../plan/addresses.ts';
import type { Model } from '../plan/model.ts';
import type { Step, Verb } from '../plan/steps.ts';
import { type Agent, startAgent } from './agent.ts';
import { churn } from './churn.ts';
import { hostToml } from './configuration.ts';
import { Kubernetes } from './kubernetes.ts';
import { Machine } from './machine.ts';

/** The verbs that change the cluster. */
export type Action = Exclude<Verb, `check${string}` | 'usage' | 'show'>;

/** `client` is behind the router. The others are on the networks of those pools. */
type Agents = Readonly<Record<'client' | 'lan' | 'dmz', Agent>>;

export class World {
  readonly model: Model;
  readonly lab: Lab;
  readonly machines: readonly Machine[];
  readonly agents: Agents;
  readonly kubernetes: Kubernetes;
  readonly #bird: Witness;
  readonly #repairs = new Map<Step, Repair>();

  private constructor(model: Model, lab: Lab, bird: Witness, agents: Agents) {
    this.model = model;
    this.lab = lab;
    this.agents = agents;
    this.machines = model.hosts.map(({ name }) => new Machine(lab, model, name));
    this.kubernetes = new Kubernetes(lab.api, model);
    this.#bird = bird;
  }

  /** Builds the lab. The step `hosts` then starts lbd. */
  static async create(model: Model): Promise<World> {
    ServiceManager.build();
    const { cluster, router, remote, onLink } = await VipNetworkLab.start({
      hosts: model.hosts.length,
      wire: 'separate',
    });
    try {
      // ECMP by addresses, protocol and ports. Policy 1 would reuse the sender's socket hash, which changes with retransmissions.
      for (const family of FAMILIES)
        await router.run([
          'sysctl',
          '-q',
          `net.ip${family}.fib_multipath_hash_policy=3`,
          `net.ip${family}.fib_multipath_hash_fields=0x37`,
        ]);
      const [bird, client, lan, dmz] = await Promise.all([
        Witness.start('bird', router),
        startAgent(remote),
        startAgent(cluster.lab.host('api')),
        startAgent(onLink),
      ]);
      return new World(model, cluster.lab, bird, { client, lan, dmz });
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  get running(): readonly Machine[] {
    return this.machines.filter(({ daemon }) => daemon !== undefined);
  }

  machine(name: string): Machine {
    const machine = this.machines.find((each) => each.name === name);
    if (machine === undefined) throw new Error(`the lab has no host ${name}`);
    return machine;
  }

  /** Updates kube-proxy's rules on all hosts, and resolves with the Services that they now have. */
  async syncProxies(): Promise<readonly ServiceObject[]> {
    const services = await this.kubernetes.services();
    await Promise.all(this.machines.map((machine) => machine.syncProxy(services)));
    return services;
  }

  /** Plays a step that the model has just accepted. */
  async play(verb: Action, step: Step): Promise<void> {
    await this.#actions(step)[verb]();
    if (['flush', 'heal', 'no-forward', 'break'].includes(verb)) await this.syncProxies();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.lab.close();
  }

  #actions(step: Step): Readonly<Record<Action, () => Promise<unknown> | undefined>> {
    const { verb, target, detail } = step;
    const { kubernetes, lab, model } = this;
    const machine = () => this.machine(target);
    const host = () => machine().host;
    const segment = lab.segment(detail === 'eth1' ? 'dmz' : 'lan');
    const control = () => machine().ask('POST', verb);
    const writeNode = () => kubernetes.writeNode(target, machine().bootId);
    const fault = (begin: () => Promise<unknown>, end: () => Promise<unknown>) => () => {
      // A reboot ends the fault by itself.
      this.#repairs.set(step, async () => machine().pods && end());
      return begin();
    };
    return {
      hosts: () => this.#install(),
      service: () => kubernetes.writeService(target),
      delete: () => kubernetes.deleteService(target),
      recreate: () => kubernetes.deleteService(target).then(() => kubernetes.writeService(target)),
      node: async () => {
        await writeNode();
        if ('notReady' in step.settings) await kubernetes.writeAllEndpoints();
      },
      config: async () => {
        await kubernetes.writeConfigMap();
        for (const each of this.machines) await each.reconfigure();
      },
      drain: control,
      undrain: control,
      rebalance: control,
      restart: () => machine().daemon?.restart(),
      kill: () => machine().daemon?.restart('kill'),
      upgrade: () => machine().daemon?.upgrade(hostToml(model, target)),
      stop: () => machine().stop(),
      'shut-down': async () => {
        await machine().stop();
        await machine().powerOff();
      },
      'power-off': () => machine().powerOff(),
      cable: fault(
        () => segment.carrierDown(host()),
        () => segment.carrierUp(host()),
      ),
      silence: fault(
        () => segment.disconnect(host()),
        () => segment.connect(host()),
      ),
      'link-down': fault(
        () => host().linkDown(detail),
        () => machine().configureNic(detail),
      ),
      replug: async () => {
        await host().removeNic(detail);
        await host().restoreNic(detail);
        await machine().syncRoutes();
      },
      flush: () => machine().flush(detail),
      'add-route': () => machine().syncRoutes(),
      'delete-route': () => machine().syncRoutes(),
      'no-forward': () => this.#stopForwarding(step),
      break: () => this.#break(step),
      'delete-node': writeNode,
      'api-cut': async () => {
        const rule = await segment.drop({ ...(target && { from: host() }), match: 'tcp dport 6443' });
        this.#repairs.set(step, rule.remove);
      },
      'api-restart': () => lab.apiServer.fault('restart', { downMs: 2_000, history: 'lost' }),
      'router-restart': () => this.#bird.stop().then(() => this.#bird.startDaemon()),
      heal: () => this.#heal(),
      wait: () => this.syncProxies().then(() => sleep(1_000 * Number(target))),
      churn: () => churn(lab.api, model.hosts.length, Number(target)),
    };
  }

  async #stopForwarding(step: Step): Promise<void> {
    const machine = this.machine(step.target);
    const { host, inPods, bootId } = machine;
    const sync = () => (step.detail === 'sysctl' ? machine.syncIpForwarding() : machine.syncRoutes());
    const starts: Readonly<Record<string, () => Promise<Repair>>> = {
      chain: () => blockForwardChain(host),
      bridge: () => setPodBridgeDown(host),
      refuse: () => refuseInPods(host, inPods),
    };
    const repair = await (starts[step.detail]?.() ?? sync().then(() => sync));
    // A reboot ends the fault by itself.
    this.#repairs.set(step, async () => machine.pods && machine.bootId === bootId && repair());
  }

  /** `Machine.syncProxy()` has the effects on kube-proxy. */
  async #break(step: Step): Promise<void> {
    const { name, host, bootId } = this.machine(step.target);
    if (step.detail === 'not-ready') {
      await this.kubernetes.writeNode(name, bootId);
      await this.kubernetes.writeAllEndpoints();
      this.#repairs.set(step, () => this.kubernetes.writeAllEndpoints());
    } else if (step.detail === 'tunnel') {
      const segment = this.lab.segment('lan');
      const rules = await Promise.all(
        ['ip daddr 10.244.0.0/16', 'ip6 daddr fd24::/16'].flatMap((match) => [
          segment.drop({ from: host, match }),
          segment.drop({ to: host, match }),
        ]),
      );
      this.#repairs.set(step, () => Promise.all(rules.map((rule) => rule.remove())));
    }
  }

  async #install(): Promise<void> {
    await this.kubernetes.writeAllEndpoints();
    await this.kubernetes.writeConfigMap();
    await Promise.all(
      this.machines.map(async ({ name, bootId }) => {
        await this.kubernetes.writeNode(name, bootId);
        await this.kubernetes.writePods(name);
      }),
    );
    await this.#heal();
  }

  async #heal(): Promise<void> {
    for (const [fault, repair] of this.#repairs) {
      if (this.model.faults.includes(fault)) continue;
      this.#repairs.delete(fault);
      await repair();
    }
    await Promise.all(
      this.machines.map(async (machine) => {
        await machine.start();
        await this.kubernetes.writeNode(machine.name, machine.bootId);
      }),
    );
  }
}
