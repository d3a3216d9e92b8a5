import type { Family } from '../../../lib/ip.ts';
import type { ProbeTarget } from './probe-targets.ts';
import type { Prober } from './probes.ts';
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
  /** The sysctl `conf.all.forwarding`. Test connections do not depend on it, but those of clients do. */
  readonly isIpForwardingOn: (family: Family) => boolean;
};

/** Tests in one IP family whether this host has a Service proxy that can work. */
export class ProxyTest {
  readonly #family: Family;
  readonly #options: ProxyTestOptions;
  readonly #kubeProxy: ProxyWatch;
  /** The result of the last round. */
  result: 'present' | 'missing' | 'unknown' = 'unknown';
  evidence: SavedFamily['proxyEvidence'];
  #seesRules = false;
  #isPresentElsewhere = false;
  /** Only a change counts, because a host may have forwarding on just for single NICs. */
  hadIpForwarding: true | undefined;
  #hasIpForwarding = false;

  constructor(family: Family, options: ProxyTestOptions, kubeProxy: ProxyWatch) {
    this.#family = family;
    this.#options = options;
    this.#kubeProxy = kubeProxy;
  }

  /** Continues from the state that the previous process had in this boot. */
  resume({ state, hadIpForwarding }: SavedFamily): void {
    this.hadIpForwarding = hadIpForwarding;
    if (state === 'no-proxy' || state === 'no-ip-forwarding') this.result = 'missing';
    else if (this.evidence !== undefined) this.result = 'present';
  }

  /** Reads the kernel, and resolves with the things whose change calls for a round. */
  async look(peers: readonly Peer[]): Promise<readonly unknown[]> {
    const { seesProxyRules, isIpForwardingOn } = this.#options;
    this.#seesRules = await seesProxyRules(this.#family, this.#kubeProxy.isAbsent);
    if (!this.#seesRules && this.#kubeProxy.hasProxy) await this.#kubeProxy.refresh(BLIND_QUERY_EVERY_MS);
    this.#hasIpForwarding = isIpForwardingOn(this.#family);
    if (this.#hasIpForwarding) this.hadIpForwarding = true;
    this.#isPresentElsewhere = peers.some(({ facts }) => facts.hasServiceProxy);
    const isBehind = !this.#seesRules && this.result !== 'present' && this.#isPresentElsewhere;
    return [this.#seesRules, this.#kubeProxy.isAbsent, this.#hasIpForwarding, isBehind];
  }

  /** Resolves with the result of the round, or with undefined if the pods decide it. */
  async run(nodePorts: readonly ProbeTarget[], prober: Prober): Promise<Round | undefined> {
    if (this.hadIpForwarding && !this.#hasIpForwarding && this.evidence !== undefined)
      return this.#fail('no-ip-forwarding');
    const outcome = this.#seesRules ? 'accepted' : (await prober(nodePorts)).outcome;
    if (outcome === 'inconclusive') return { kind: outcome };
    if (outcome === 'accepted') {
      [this.result, this.evidence] = ['present', this.#seesRules ? 'rules' : 'node-port'];
      return undefined;
    }
    await this.#kubeProxy.refresh(0);
    if (this.#isMissing(outcome === 'failed')) return this.#fail('no-proxy');
    this.result = 'unknown';
    return undefined;
  }

  #fail(fault: 'no-proxy' | 'no-ip-forwarding'): Round {
    this.result = 'missing';
    return { kind: 'failed', fault, isConfirmed: true, hasStandby: this.#isPresentElsewhere };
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
