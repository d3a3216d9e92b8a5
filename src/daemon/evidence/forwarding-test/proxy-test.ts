import type { Family } from '../../../lib/ip.ts';
import { forwardingOf } from '../../../placement/facts/forwarding.ts';
import type { ProbeTarget } from './probe-targets.ts';
import type { PodRoute, Prober } from './probes.ts';
import type { ProxyOutage } from './proxy-outage.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedFamily } from './saved-forwarding.ts';
import type { Round } from './verdict.ts';
import type { Peer } from './witness.ts';

/** How often lbd queries a kube-proxy whose rules it cannot see, as with iptables-legacy. */
const BLIND_QUERY_EVERY_MS = 5_000;

export type ProxyTestOptions = {
  /** Whether the kernel has the rules or links of a Service proxy. Sends no packet. */
  readonly seesProxyRules: (family: Family, isKubeProxyAbsent: boolean) => Promise<boolean>;
  /** The mode that kube-proxy last reported. */
  readonly proxyMode: () => string | undefined;
  /** The sysctls `forwarding` that matter, by link. Test connections do not depend on them, but those of clients do. */
  readonly forwardingSysctls: (
    family: Family,
    podRoute: PodRoute | undefined,
  ) => ReadonlyMap<string, boolean>;
};

/** Tests in one IP family whether this host has a Service proxy that can work. */
export class ProxyTest {
  readonly #family: Family;
  readonly #options: ProxyTestOptions;
  readonly #kubeProxy: ProxyWatch;
  readonly #outage: ProxyOutage;
  /** The result of the last round. */
  result: 'present' | 'missing' | 'unknown' = 'unknown';
  evidence: SavedFamily['proxyEvidence'];
  seesRules = false;
  #isPresentElsewhere = false;
  /** Whether other hosts still count as able to forward, but only until they find their own rules stale. */
  #isOutageShared = false;
  /** A host that has never forwarded may not need to, for example with pods on the host's network. */
  hadIpForwarding: true | undefined;
  /** The links whose sysctl `forwarding` is off. */
  linksWithoutForwarding: readonly string[] = [];

  constructor(family: Family, options: ProxyTestOptions, kubeProxy: ProxyWatch, outage: ProxyOutage) {
    this.#family = family;
    this.#options = options;
    this.#kubeProxy = kubeProxy;
    this.#outage = outage;
  }

  /** Continues from the state that the previous process had in this boot. */
  resume({ state, hadIpForwarding }: SavedFamily): void {
    this.hadIpForwarding = hadIpForwarding;
    this.seesRules = this.evidence === 'rules';
    if (state === 'no-proxy' || state === 'no-ip-forwarding') this.result = 'missing';
    else if (this.evidence !== undefined) this.result = 'present';
  }

  /** Whether rules that lbd has seen here are gone. */
  get hasLostRules(): boolean {
    return this.evidence === 'rules' && !this.seesRules;
  }

  /** Reads the kernel, and resolves with the things whose change calls for a round. */
  async look(peers: readonly Peer[], podRoute: PodRoute | undefined): Promise<readonly unknown[]> {
    const { seesProxyRules, forwardingSysctls } = this.#options;
    this.seesRules = await seesProxyRules(this.#family, this.#kubeProxy.isAbsent);
    if (!this.seesRules && this.#kubeProxy.hasProxy) await this.#kubeProxy.refresh(BLIND_QUERY_EVERY_MS);
    const sysctls = [...forwardingSysctls(this.#family, podRoute)];
    this.linksWithoutForwarding = sysctls.flatMap(([link, isOn]) => (isOn || link === 'all' ? [] : link));
    if (sysctls.some(([, isOn]) => isOn)) this.hadIpForwarding = true;
    else if (this.linksWithoutForwarding.length === 0) this.linksWithoutForwarding = ['all'];
    this.#isPresentElsewhere = peers.some(({ facts }) => facts.hasServiceProxy && facts.kubeProxy !== 'down');
    const hasStaleRules = this.#outage.hasStaleRules(this.#family);
    this.#isOutageShared =
      hasStaleRules &&
      !this.#isPresentElsewhere &&
      peers.some(({ facts }) => facts.hasServiceProxy || forwardingOf(facts, this.#family) === 'proven');
    const isBehind = !this.seesRules && this.result !== 'present' && this.#isPresentElsewhere;
    const outage = [hasStaleRules, this.#isOutageShared];
    return [this.seesRules, this.#kubeProxy.isAbsent, this.linksWithoutForwarding, isBehind, outage];
  }

  /** Resolves with the result of the round, or with undefined if the pods decide it. */
  async run(nodePorts: readonly ProbeTarget[], prober: Prober): Promise<Round | undefined> {
    if (this.hadIpForwarding && this.linksWithoutForwarding.length > 0 && this.evidence !== undefined)
      return this.#fail('no-ip-forwarding');
    if (this.#outage.hasStaleRules(this.#family)) return this.#fail('no-proxy', !this.#isOutageShared);
    const outcome = this.seesRules ? 'accepted' : (await prober(nodePorts)).outcome;
    if (outcome === 'inconclusive') return { kind: outcome };
    if (outcome === 'accepted') {
      [this.result, this.evidence] = ['present', this.seesRules ? 'rules' : 'node-port'];
      return undefined;
    }
    await this.#kubeProxy.refresh(0);
    if (this.#isMissing(outcome === 'failed')) return this.#fail('no-proxy');
    this.result = 'unknown';
    return undefined;
  }

  #fail(fault: 'no-proxy' | 'no-ip-forwarding', isConfirmed = true): Round {
    this.result = 'missing';
    return {
      kind: 'failed',
      fault,
      result: 'no-proxy',
      isConfirmed,
      isSupported: true,
      hasStandby: this.#isPresentElsewhere,
    };
  }

  /** Judges a host on which lbd sees no rules. That alone proves nothing, because it cannot see those of every proxy. */
  #isMissing(areNodePortsClosed: boolean): boolean {
    const { isAbsent, hasProxy } = this.#kubeProxy;
    if (this.evidence === 'rules') return isAbsent || areNodePortsClosed;
    if (!isAbsent) return false;
    if (this.result === 'missing' || (hasProxy && this.#options.proxyMode() === 'nftables')) return true;
    // Crashed pods close NodePorts too. So they say nothing about another proxy than kube-proxy, once it has worked.
    return areNodePortsClosed && this.#isPresentElsewhere && (hasProxy || this.evidence === undefined);
  }
}
