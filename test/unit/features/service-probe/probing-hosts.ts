/** Hosts with the Service probe's real logic, on a model of the wire. They share one view of the cluster, and the clock is the test's. */

import assert from 'node:assert/strict';
import { syncBuiltinESMExports } from 'node:module';
import type { TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { ProbeFacts } from '../../../../src/daemon/evidence/forwarding-test/probe-facts.ts';
import type { EbpfProxy, Endpoint, MemberName, MemberState } from '../../../../src/election/types.ts';
import type { TcpEnd } from '../../../../src/features/common/tcp-segment.ts';
import { Failures } from '../../../../src/features/service-probe/failures.ts';
import { Checker } from '../../../../src/features/service-probe/io/checker.ts';
import { ClientWatch } from '../../../../src/features/service-probe/io/client-watch.ts';
import { HostProbes } from '../../../../src/features/service-probe/io/host-probes.ts';
import type { SecondOpinion } from '../../../../src/features/service-probe/io/own-tests.ts';
import { Proofs } from '../../../../src/features/service-probe/io/proofs.ts';
import { survey } from '../../../../src/features/service-probe/io/survey.ts';
import { Witness } from '../../../../src/features/service-probe/io/witness.ts';
import { PortRecords } from '../../../../src/features/service-probe/port-records.ts';
import { Targets } from '../../../../src/features/service-probe/targets.ts';
import type { Outcome, Path } from '../../../../src/features/service-probe/types.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { EndpointSlice, EventNote, NodeName, Service, ServiceKey } from '../../../../src/kube/types.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { factsOf, type OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';
import { doubtOf, rankedHostOf } from '../../../../src/placement/ranked-host.ts';
import { bootTimeMs } from '../../../../src/sys/clock.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../../src/sys/constants.ts';
import { buildConfig } from '../../builders/config.ts';
import { buildElection, claimOf, learn } from '../../builders/election.ts';
import { buildVipPlan } from '../../builders/vip-plan.ts';
import { ip, type ServiceChange, service } from '../../ipam/fixtures.ts';
import { stopClocks } from '../../stop-clocks.ts';
import { ModelObserver } from './model-observer.ts';

export const VIP = ip('10.0.0.200');
const STEP_MS = 250;

export type HostState = {
  state?: MemberState;
  /** Default: a healthy kube-proxy. */
  facts?: OwnFacts;
  subnet?: string;
};

export class ProbingHosts {
  readonly services = new Map<ServiceKey, Service>();
  readonly slices = new Map<string, EndpointSlice>();
  readonly events: EventNote[] = [];
  /** Each series of probes, as `sender>host`. */
  readonly series: string[] = [];
  probeCount = 0;
  /** A client tries each port of each VIP in every step, except those of `idle`. Nobody ever answers the `strangers`. */
  readonly idle = new Set<Ip>();
  readonly strangers = new Set<Ip>();
  /** The hosts through which only probes are lost. */
  readonly losesProbes = new Set<string>();
  /** The hosts through which nobody is answered, as `host` or `host VIP`, and those whose answers come from another MAC. */
  readonly broken = new Set<string>();
  readonly foreignMacs = new Map<string, Mac>();
  /** The senders that a NetworkPolicy refuses. */
  readonly refusedSenders = new Set<string>();
  /** The series that a broken link loses, as `sender>host`. */
  readonly cut = new Set<string>();
  readonly hosts = new Map<string, ReturnType<ProbingHosts['build']>>();
  readonly settings: {
    view?: Partial<HostView>;
    ebpfProxy?: EbpfProxy;
    ipvsSchedulers?: readonly string[];
    isProxyReplaced?: boolean;
    usesDsr?: boolean;
    isAgentDown?: boolean;
    keepConnections?: boolean;
    isSpread?: boolean;
    isMoveCostly?: boolean;
    secondOpinion?: SecondOpinion;
  } = {};
  readonly #states: Map<string, HostState>;
  readonly #owners = new Map<Ip, ReturnType<typeof claimOf>>();
  /** What outlasts a restart of a host's lbd. */
  readonly #probeFacts = new Map<string, ProbeFacts>();
  readonly #context: TestContext;
  readonly #clock: ReturnType<typeof stopClocks>;
  #plan = buildVipPlan();

  constructor(context: TestContext, states: Readonly<Record<string, HostState>>) {
    this.#context = context;
    this.#clock = stopClocks(context, 'boot', 'performance');
    context.mock.timers.enable({ apis: ['setTimeout'] });
    syncBuiltinESMExports();
    this.#states = new Map(Object.entries(states));
    for (const name of this.#states.keys()) this.hosts.set(name, this.build(name));
    context.after(() => {
      for (const name of this.hosts.keys()) this.stop(name);
      context.mock.timers.reset();
      syncBuiltinESMExports();
    });
  }

  host(name: string) {
    return this.hosts.get(name) ?? assert.fail(name);
  }

  /** Adds or changes a Service whose VIP h1 owns. Call `publish()` afterwards. */
  serve(
    name: string,
    change: ServiceChange = {},
    podsOn: readonly string[] = [...this.#states.keys()],
  ): void {
    const [vip = VIP] = change.status ?? [];
    const added = service(name, { ...change, status: [vip] });
    const { key, namespace, ports } = added;
    this.services.set(key, added);
    const ready = podsOn.map((node) => ({ ip: ip('10.244.0.2'), node: node as NodeName }));
    this.slices.set(key, { namespace, name, service: key, addressType: 'IPv4', endpoints: [], ready, ports });
    if (!this.#owners.has(ip(vip))) this.move(ip(vip), 'h1');
  }

  move(vip: Ip, owner: string): void {
    this.#owners.set(vip, claimOf(vip, owner, (this.#owners.get(vip)?.epoch ?? 0) + 1));
  }

  setHost(name: string, state: HostState): void {
    this.#states.set(name, state);
    this.publish();
  }

  stop(name: string): void {
    this.host(name).checker.close();
    this.host(name).proofs.close();
    void this.host(name).clients.close();
  }

  /** Replaces the host's lbd with one that remembers only its verdict. */
  restart(name: string): void {
    this.stop(name);
    this.hosts.set(name, this.build(name));
    this.publish();
  }

  /** Tells all hosts about the changes so far. */
  publish(): void {
    const { isSpread = false } = this.settings;
    const byVip = Map.groupBy(this.services.values(), ({ ingress }) => ingress[0]?.ip as Ip);
    const addresses = new Map(byVip.keys().map((vip) => [vip, { ip: vip, nodes: undefined, isSpread }]));
    const wanted = { addresses, nodeRules: NO_NODE_RULES, isFresh: true };
    const known = new Map(this.#plan.addresses.map((each) => [`${each.ip} ${each.services}`, each]));
    const planned = buildVipPlan({
      addresses: Array.from(byVip, ([vip, users]) => ({ ip: vip, services: users.map(({ key }) => key) })),
    }).addresses.map((each) => known.get(`${each.ip} ${each.services}`) ?? each);
    this.#plan = { ...this.#plan, wanted, addresses: planned };
    const members = [...this.#states.keys()].map((name) => this.#member(name));
    for (const { election, targets, checker } of this.hosts.values()) {
      learn(election, { members, claims: this.#owners.values() });
      election.ownership.planChanged(wanted, bootTimeMs());
      targets.plan = this.#plan;
      checker.start();
    }
  }

  async run(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += STEP_MS) {
      this.#sendClients();
      this.#clock.advance(STEP_MS);
      this.#context.mock.timers.tick(STEP_MS);
      for (let turn = 0; turn < 4; turn++) await setImmediate();
    }
  }

  /** The failures that a host knows, as `service on owner`. */
  failuresOn(name: string): readonly string[] {
    const failures = this.host(name).failures.among(this.#plan.addresses);
    return failures.map((each) => `${each.service} on ${each.host ?? 'no host'}`);
  }

  /** The VIPs for which the last host knows that `name` is in doubt. */
  doubtsAbout(name: string): readonly Ip[] {
    const { peers } = [...this.hosts.values()].at(-1)?.election ?? assert.fail();
    const { facts } = peers.get(name) ?? assert.fail(name);
    const rules = NO_NODE_RULES;
    const host = rankedHostOf({ name, node: name, isDrained: false, isBooting: false, facts }, rules);
    return this.#plan.addresses
      .map(({ ip }) => ip)
      .filter((ip) => doubtOf({ ip, nodes: undefined }, host) === 'probe-failed');
  }

  build(name: string) {
    const election = buildElection({ name, members: [this.#member(name, false)] });
    const { settings, services } = this;
    const probeVerdict = this.#probeFacts.get(name) ?? new ProbeFacts(() => this.publish());
    this.#probeFacts.set(name, probeVerdict);
    const core = {
      probeVerdict,
      config: buildConfig({ host: { name } }),
      currentConfig: () => buildConfig({ local: { keepConnections: settings.keepConnections ?? true } }),
      services: () => services,
      endpointSlices: () => this.slices,
      election: () => election,
      peers: () => election.peers,
      host: () => ({ ...this.#viewOf(name), ...settings.view }),
      ebpfProxy: () => settings.ebpfProxy,
      ipvsSchedulers: () => settings.ipvsSchedulers ?? [],
      gate: {
        isForwarding: this.#states.get(name)?.facts?.hasEbpfGate === true,
        get isProxyReplaced() {
          return settings.isProxyReplaced;
        },
        usesDsr: () => settings.usesDsr === true,
      },
      ciliumAgent: {
        get isAgentDown() {
          return name === 'h1' && settings.isAgentDown === true;
        },
      },
      gossipMeta: () => this.publish(),
      event: (note: object) => void this.events.push(note as EventNote),
      logger: SILENT_LOGGER,
      now: bootTimeMs,
      sendReport: (to: Endpoint, body: Uint8Array) => this.#deliver(name, to, body),
    };
    const targets = new Targets(core);
    const prober = {
      series: async (path: Path, to: TcpEnd, count: number) => this.#probe(name, path, to, count),
    };
    const probes = new HostProbes({ ...core, targets, prober });
    const [records, observer] = [new PortRecords(), new ModelObserver()];
    const shared = { ...core, targets, probes, records, observer };
    const checker = new Checker({ ...shared, secondOpinion: async () => settings.secondOpinion });
    const clients = new ClientWatch({
      ...shared,
      checker,
      movesAtNoCost: () => settings.isMoveCostly !== true,
    });
    clients.start();
    const witness = new Witness(shared);
    const onChange = (vips: readonly Ip[]) => probeVerdict.setUnproven(vips);
    return {
      probeVerdict,
      proofs: new Proofs({ ...core, targets, probes, onChange }),
      clients,
      observer,
      election,
      targets,
      probes,
      checker,
      witness,
      failures: new Failures(core),
      survey: (vip = VIP) => survey({ ...shared, witness }, vip, undefined),
    };
  }

  async #deliver(from: string, to: Endpoint, body: Uint8Array): Promise<boolean> {
    const name = nameAt(to.ip);
    if (this.cut.has(`${from}>${name}`)) return false;
    const { probes, witness } = this.host(name);
    for (const each of [probes, witness])
      void each.receive({ from: from as MemberName, body, topic: 'probe' });
    return true;
  }

  /** The clients of an active-active VIP reach all hosts. */
  #sendClients(): void {
    for (const { ingress, ports } of this.services.values()) {
      const vip = ingress[0]?.ip as Ip;
      const hosts = this.settings.isSpread ? [...this.hosts.keys()] : [this.#owners.get(vip)?.owner ?? ''];
      for (const name of hosts.filter((each) => this.hosts.has(each)))
        for (const { protocol, port: number } of ports) {
          const port = { ip: vip, protocol: protocol === 'UDP' ? IPPROTO_UDP : IPPROTO_TCP, port: number };
          const { observer } = this.host(name);
          if (this.strangers.has(vip)) observer.attempt(port);
          if (protocol === 'UDP' && !this.#isBroken(name, vip)) observer.forward(port);
          if (this.idle.has(vip)) continue;
          if (this.#isBroken(name, vip)) observer.attempt(port);
          else observer.answer(port);
        }
    }
  }

  #isBroken(name: string, vip: Ip): boolean {
    return this.broken.has(name) || this.broken.has(`${name} ${vip}`);
  }

  #probe(from: string, { gossip }: Path, to: TcpEnd, sent: number): Outcome {
    const through = nameAt(gossip.ip);
    this.series.push(`${from}>${through}`);
    this.probeCount += sent;
    if (this.cut.has(`${from}>${through}`)) return fail('the link is broken');
    const isLost =
      this.#isBroken(through, to.ip) || this.losesProbes.has(through) || this.refusedSenders.has(from);
    const answers = isLost ? 0 : sent;
    if (!isLost && !this.foreignMacs.has(through))
      this.host(through).observer.answer({ ...to, protocol: IPPROTO_TCP });
    const foreignMac = this.foreignMacs.get(through);
    const foreign = foreignMac === undefined ? 0 : answers;
    return ok({ sent, answered: answers - foreign, foreign, foreignMac, refused: 0 });
  }

  #segmentOf(name: string) {
    const own = ip(`${this.#states.get(name)?.subnet ?? '10.0.0'}.${name.slice(1)}`);
    return { ip: own, subnet: prefixOf(own, 24), mac: macOf(name) };
  }

  #member(name: string, hasChecker = true) {
    const { state = 'alive', facts = { kubeProxy: 'healthy' } } = this.#states.get(name) ?? {};
    const segment = this.#segmentOf(name);
    const allFacts = factsOf({
      ...facts,
      ...(hasChecker && { ...this.host(name).checker.facts, ...this.host(name).probeVerdict.facts }),
    });
    const meta = {
      facts: allFacts,
      segments: [segment],
      endpoint: { ip: segment.ip, port: 7946 },
    };
    return { name, state, meta };
  }

  #viewOf(name: string): HostView {
    const { ip: own, subnet, mac } = this.#segmentOf(name);
    const ifIndex = 2 as IfIndex;
    return {
      ...EMPTY_HOST,
      nics: [{ ifIndex, name: 'eth0', mac, up: true, subnets: [subnet] }],
      selected: { v4: new Set([ifIndex]), v6: new Set() },
      ownAddresses: new Map([[own, 'eth0']]),
    };
  }
}

export function macOf(name: string): Mac {
  return `02:00:00:00:00:${name.slice(1).padStart(2, '0')}` as Mac;
}

function nameAt(address: Ip): string {
  return `h${address.split('.')[3]}`;
}
