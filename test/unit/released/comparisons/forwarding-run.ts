/** The real forwarding test of each host, whose results drive the real election of one VIP. */

import assert from 'node:assert/strict';
import { mock } from 'node:test';
import type { Wanted } from '../../../../src/election/types.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import {
  ForwardingCluster,
  type HostModel,
  VIP,
} from '../../daemon/evidence/forwarding-test/forwarding-cluster.ts';
import { Cluster, type Host, macOf } from '../../election/ownership-cluster.ts';
import type { Versions } from './comparison.ts';
import { electedVips, noteElection } from './elected-vips.ts';
import { type Endpoints, KubeProxyModel } from './kube-proxy-model.ts';
import type { ObservedVip, Outcome } from './outcome.ts';
import type { Version } from './versions.ts';

export type ForwardingSetup = {
  readonly hostCount: number;
  /** The hosts of the Service's pods, of another Service's, and of those in kube-system, modulo `hostCount`. */
  readonly pods: readonly number[];
  readonly otherPods: readonly number[];
  readonly systemPods: readonly number[];
  readonly protocol: 'TCP' | 'UDP';
  readonly hidesRules: boolean;
  /** Each host runs the old version until its lbd restarts, and then opens the state that this has saved. */
  readonly isUpgrade: boolean;
};

const VIPS = [{ name: 'layer 2', ip: VIP }];
/** Host 0 nearly always ranks first, so that it has the VIP at the start. */
const FIRST_WEIGHT = 1_000;
/** How often the election runs in each second, so that it sees the result of a test that it has asked for. */
const SLICES = 5;
const FLAP_EVERY_S = 15;
/** The events of earlier versions for faults that are now only problems, which are compared as well. */
const NOW_PROBLEMS = /^(host\.forwarding-(fails|recovered)|conntrack\..*)$/;
/** The facts of the test that other hosts act on. */
const FACTS = [
  'forwardingV4',
  'lastTestV4',
  'kubeProxy',
  'hasServiceProxy',
  'isNonNode',
  'hasFailedBootTest',
  'unreachedPods',
  'reachedPods',
  'selfContainedVips',
  'vipsWithoutEndpoints',
] as const;

export class ForwardingRun {
  readonly nodes: ForwardingCluster;
  readonly election: Cluster;
  readonly proxies: readonly KubeProxyModel[];
  readonly setup: ForwardingSetup;
  /** The hosts whose routes to pods come and go. */
  readonly flapping = new Set<number>();
  endpoints: Endpoints = { port: 80, pods: [] };
  readonly #own: Version;
  readonly #outcome: Outcome;
  readonly #observed: readonly ObservedVip[];
  readonly #ends: (() => void)[] = [];
  /** The facts and the cordon that the election knows of each host. */
  readonly #told: (readonly unknown[])[] = [];
  #hasAskedForTest = false;

  constructor(setup: ForwardingSetup, { own, old }: Versions, outcome: Outcome) {
    const { hostCount, hidesRules, isUpgrade } = setup;
    [this.setup, this.#own, this.#outcome] = [setup, own, outcome];
    // The sample of pods is then the same, however often a version draws.
    const { random } = Math;
    Math.random = () => 0;
    this.#ends.push(() => (Math.random = random));
    const context = { mock, after: (end: () => void) => this.#ends.push(end) };
    const log = (fields: object, event: string) => {
      if (!NOW_PROBLEMS.test(event)) outcome.note(this.election.now, `log ${event}`, () => fields);
    };
    const logger = { ...SILENT_LOGGER, info: log, warn: log };
    this.nodes = new ForwardingCluster(context, hostCount, {
      hidesRules,
      holdsVips: true,
      logger,
      version: isUpgrade ? old : own,
    });
    this.nodes.delaysGossip = true;
    this.proxies = this.nodes.hosts.map((host) => new KubeProxyModel(host));
    this.election = new Cluster({
      hosts: hostCount,
      gossipMs: 1,
      ownershipOf: () => own.Ownership,
      metaOf: (index) => ({
        segments: [{ subnet: prefixOf(VIP, 24), ip: `192.0.2.${index + 1}` as Ip, mac: macOf(index) }],
        weight: index === 0 ? FIRST_WEIGHT : 1,
      }),
    });
    this.election.run(this.nodes.nowMs - this.election.now);
    for (const host of this.election.hosts) this.#connectTests(host);
    const elected = electedVips(this.election, outcome, VIPS, (_, host) => this.#lossOn(host));
    const lossOn = (host: number) => this.#lossOn(host);
    this.#observed = [
      ...elected,
      { name: 'active-active', isShared: true, hosts: () => this.#spreadHosts(), lossOn },
    ];
    const hostsOf = (pods: readonly number[]) => pods.map((on) => on % hostCount);
    this.nodes.addPods(hostsOf(setup.pods), 'default', setup.protocol);
    this.nodes.addPods(hostsOf(setup.otherPods), 'other');
    this.nodes.addPods(hostsOf(setup.systemPods), 'kube-system');
    this.endpointsChanged();
  }

  close(): void {
    for (const end of this.#ends) end();
    mock.timers.reset();
  }

  host(index: number): HostModel {
    return this.nodes.hosts[index] ?? assert.fail();
  }

  proxy(index: number): KubeProxyModel {
    return this.proxies[index] ?? assert.fail();
  }

  get servicePods() {
    return this.nodes.pods.filter(({ namespace }) => namespace === 'default');
  }

  endpointsChanged(port = this.endpoints.port): void {
    this.endpoints = { port, pods: this.servicePods.filter(({ listedAs }) => listedAs !== 'not-ready') };
    this.nodes.setServicePort(port);
  }

  startLbd(index: number, crashes: boolean): void {
    this.nodes.set(index, { isAlive: true, runsLbd: true, crashes, version: this.#own });
    this.proxy(index).advance(this.endpoints, this.nodes.nowMs);
    this.nodes.restart(index);
    const host = this.election.host(index);
    if (!host.lives) this.election.revive(host);
  }

  stopLbd(index: number, change: { readonly isAlive: false } | { readonly runsLbd: false }): void {
    this.nodes.set(index, change);
    const host = this.election.host(index);
    if (host.lives) this.election.kill(host);
  }

  async wait(seconds: number): Promise<void> {
    const { nodes, election } = this;
    for (const watch of nodes.watches) watch.clusterChanged();
    await new Promise(setImmediate);
    this.#gossip();
    election.want(this.#wanted());
    for (let second = 0; second < seconds; second++) {
      if (second % FLAP_EVERY_S === 0)
        for (const index of this.flapping) nodes.set(index, { hasRoutes: !this.host(index).hasRoutes });
      for (const proxy of this.proxies) proxy.advance(this.endpoints, nodes.nowMs);
      for (const vip of this.#observed) this.#outcome.observe(vip, election.now);
      const fromMs = nodes.nowMs;
      await nodes.tick();
      this.#gossip();
      for (let slice = 0; slice < SLICES; slice++) {
        election.run((nodes.nowMs - fromMs) / SLICES);
        if (!this.#hasAskedForTest) continue;
        this.#hasAskedForTest = false;
        await new Promise(setImmediate);
        this.#gossip();
      }
      this.#noteHosts();
    }
    for (const vip of this.#observed) this.#outcome.observe(vip, election.now);
    noteElection(election, this.#outcome, VIPS, () => this.#own);
  }

  #connectTests(host: Host): void {
    host.freshTestOf = (family) => {
      this.#hasAskedForTest = true;
      return this.nodes.watch(host.index).freshTestOf(family);
    };
  }

  #gossip(): void {
    for (const host of this.election.hosts) {
      const { index } = host;
      const [facts, { isBooting }, { isCordoned }] = [
        this.nodes.factsOf(index),
        this.nodes.watch(index),
        this.host(index),
      ];
      const [toldFacts, wasCordoned] = this.#told[index] ?? [];
      if (!host.lives || (facts === toldFacts && isCordoned === wasCordoned)) continue;
      this.#told[index] = [facts, isCordoned];
      this.election.setMeta(host, { facts: { ...facts, isCordoned }, isBooting });
    }
  }

  #wanted(): Wanted {
    const nodesWhere = (has: (host: HostModel) => boolean) =>
      this.nodes.hosts.flatMap((host, index) => (has(host) ? `node-${index}` : []));
    return {
      addresses: new Map([[VIP, { ip: VIP, nodes: undefined, followsCordon: true }]]),
      nodeRules: nodeRulesOf({
        isNotReady: nodesWhere((host) => !host.isReady),
        lacksNetwork: nodesWhere((host) => host.networkUnavailable),
        labels: new Map(nodesWhere((host) => host.hasNode).map((node) => [node, {}])),
      }),
      isFresh: true,
    };
  }

  #spreadHosts(): readonly number[] {
    const ownership = this.election.hosts.find(({ lives }) => lives)?.ownership;
    const vip = ownership?.placementOf(VIP);
    const names = vip && ownership?.spreadHosts(vip);
    return this.election.hosts.flatMap(({ name, index }) => (names?.has(name) ? index : []));
  }

  /** The share of the endpoints in the host's rules that its clients do not reach. */
  #lossOn(index: number): number {
    const [host, { written }] = [this.host(index), this.proxy(index)];
    const forwards = host.isAlive && host.runsLbd && host.hasIpForwarding;
    if (!forwards || written?.port !== this.endpoints.port || written.pods.length === 0) return 1;
    const reached = written.pods.filter(
      (pod) => this.nodes.pods.includes(pod) && this.nodes.reaches(host, pod),
    );
    return 1 - reached.length / written.pods.length;
  }

  #noteHosts(): void {
    const { nodes, election } = this;
    for (const { index, lives } of election.hosts) {
      const watch = nodes.watch(index);
      const read = () => [
        watch.status(),
        watch.waitsFor,
        watch.lacksProxy,
        watch.problems(),
        ...FACTS.map((name) => watch.facts[name]),
      ];
      if (lives) this.#outcome.note(election.now, `status and gossip of host ${index}`, read);
    }
    this.#outcome.note(election.now, 'test connections', () => nodes.counts.attempts);
  }
}
