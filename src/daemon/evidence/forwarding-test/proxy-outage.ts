import type { ProxyHealth, ProxySync } from '../../../kube/io/kube-proxy-metrics.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import type { OwnFacts } from '../../../placement/facts/facts.ts';
import type { EndpointsByFamily } from './proxied-endpoints.ts';
import type { AgentHealth, ProxyFinding, ProxyState } from './proxy-state.ts';
import { isLastingOutage, nextProxyState } from './proxy-state.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedForwarding } from './saved-forwarding.ts';
import { WrittenRules } from './written-rules.ts';

/** How often lbd asks a healthy kube-proxy while no endpoint changes. */
const CHECK_EVERY_MS = 10_000;
/** How often lbd reads the metrics of a kube-proxy that runs during an outage. */
const SCRAPE_EVERY_MS = 1_000;
/** A change may have been this old at the agent's last answer, and still be unwritten. It also covers lbd's own delay in seeing it. */
const AGENT_LAG_MS = 3_000;

export type ProxyOutageOptions = {
  readonly now: () => Instant;
  readonly queryHealth: () => Promise<ProxyFinding['health']>;
  /** kube-proxy's last successful sync, as of the last scrape. */
  readonly lastProxySync: (family: Family) => ProxySync;
  /** Whether the host has the links of a proxy that can replace kube-proxy. */
  readonly hasOtherProxy: () => boolean;
};

type Situation = {
  /** A new object after each change in the cluster; undefined until the API server has listed the endpoints. */
  readonly endpoints: EndpointsByFamily | undefined;
  /** Whether kube-proxy's rules are still in the kernel, or it runs on another host. Otherwise it may have been uninstalled. */
  readonly isStillUsed: boolean;
  readonly isUrgent: boolean;
  /** Undefined unless Cilium has taken kube-proxy's place. */
  readonly agent: AgentHealth | undefined;
};

/** Notices a kube-proxy or cilium-agent that has exited or no longer writes its rules. These work until Services or endpoints change. */
export class ProxyOutage {
  readonly #options: ProxyOutageOptions;
  readonly #kubeProxy: ProxyWatch;
  readonly #rules: Readonly<Record<Family, WrittenRules>>;
  #state: ProxyState;
  #isOfAgent = false;
  #checkAt = instant(0);
  #checkedEndpoints: EndpointsByFamily | undefined;

  constructor(options: ProxyOutageOptions, kubeProxy: ProxyWatch, saved: SavedForwarding['proxyOutage']) {
    this.#options = options;
    this.#kubeProxy = kubeProxy;
    this.#state =
      saved?.sinceMs === undefined ? { kind: 'absent' } : { kind: 'down', since: instant(saved.sinceMs) };
    const rulesOf = (family: Family) =>
      new WrittenRules(saved && (saved[family] ?? { isStale: saved.isStale }));
    this.#rules = { v4: rulesOf('v4'), v6: rulesOf('v6') };
  }

  /** Endpoints change too often to save each time. So without an outage, they are saved only when lbd exits. */
  saved(isExiting: boolean): SavedForwarding['proxyOutage'] {
    const state = this.#state;
    if (state.kind !== 'down' && !(isExiting && (this.#kubeProxy.hasProxy || this.#isOfAgent)))
      return undefined;
    const { v4, v6 } = this.#rules;
    return {
      sinceMs: state.kind === 'down' ? Math.round(state.since) : undefined,
      isStale: v4.isStale || v6.isStale,
      v4: v4.saved,
      v6: v6.saved,
    };
  }

  get fact(): OwnFacts['kubeProxy'] {
    return this.#state.kind === 'absent' ? undefined : this.#state.kind;
  }

  /** Whether the state is that of cilium-agent. */
  get isOfAgent(): boolean {
    return this.#isOfAgent;
  }

  /** Whether kube-proxy has been down for longer than a restart takes. */
  get isLasting(): boolean {
    return isLastingOutage(this.#state, this.#options.now());
  }

  /** Whether the outage lasts, and the family's rules lose traffic because of a change that kube-proxy has not written. */
  hasStaleRules(family: Family): boolean {
    return this.#rules[family].isStale && this.isLasting;
  }

  /** The VIPs that only the old rules can still serve. Undefined if that depends on endpoints that are not listed yet. */
  vipsWithoutEndpoints(endpoints: EndpointsByFamily | undefined): readonly Ip[] | undefined {
    if (!this.isLasting) return [];
    if (endpoints === undefined) return undefined;
    const vips = BOTH_FAMILIES.flatMap((family) =>
      this.#rules[family].vipsWithoutEndpoints(endpoints[family]),
    );
    return fairOrder(vips, familyOf);
  }

  async check(situation: Situation): Promise<void> {
    const { endpoints, agent } = situation;
    if (this.#state.kind === 'healthy' && endpoints !== undefined)
      for (const family of BOTH_FAMILIES)
        this.#rules[family].remember(endpoints[family], this.#options.now());
    // An outage lasts until the agent answers, also if lbd restarts or its helper fails.
    const isDown = this.#state.kind === 'down' && !this.#kubeProxy.hasProxy;
    this.#isOfAgent = agent !== undefined && (agent.kind !== 'unknown' || isDown);
    if (agent !== undefined && this.#isOfAgent) this.#followAgent(agent, endpoints);
    else await this.#queryKubeProxy(situation);
  }

  /** The helper asks the agent only every few seconds. So a change since its last answer may already count as written. */
  #followAgent(agent: AgentHealth, endpoints: EndpointsByFamily | undefined): void {
    if (agent.kind === 'silent' && this.#state.kind === 'healthy')
      for (const family of BOTH_FAMILIES)
        this.#rules[family].rewindTo(after(agent.answeredAt, -AGENT_LAG_MS));
    const health = agent.kind === 'answering' ? 'healthy' : 'absent';
    const finding = { health, rules: undefined, isReplaced: () => false } as const;
    this.#state = nextProxyState(this.#state, finding, this.#options.now());
    this.#updateRules(endpoints);
  }

  async #queryKubeProxy({ endpoints, isStillUsed, isUrgent }: Situation): Promise<void> {
    const { now, queryHealth, hasOtherProxy } = this.#options;
    const wasDown = this.#state.kind === 'down';
    const { hasProxy } = this.#kubeProxy;
    if (!wasDown && !hasProxy) this.#state = { kind: 'absent' };
    // A check right after a change shows whether kube-proxy was still there to see it.
    const hasChanged = endpoints !== undefined && endpoints !== this.#checkedEndpoints;
    const isDue = isUrgent || hasChanged || now() >= this.#checkAt;
    if (!wasDown && !(hasProxy && isDue)) return;
    [this.#checkAt, this.#checkedEndpoints] = [after(now(), CHECK_EVERY_MS), endpoints];
    const health = await queryHealth();
    if (health === 'unhealthy' || (wasDown && health === 'healthy')) await this.#readSyncs(health, endpoints);
    const isReplaced = () => hasOtherProxy() || !(hasProxy || isStillUsed);
    this.#state = nextProxyState(this.#state, { health, rules: this.#kubeProxy.rules, isReplaced }, now());
    if (health !== 'unknown' || this.#state.kind === 'down') this.#updateRules(endpoints);
  }

  #updateRules(endpoints: EndpointsByFamily | undefined): void {
    for (const family of BOTH_FAMILIES) {
      if (this.#state.kind !== 'down') this.#rules[family].assumeCurrent(endpoints?.[family]);
      else if (endpoints !== undefined) this.#rules[family].compareWith(endpoints[family]);
    }
  }

  async #readSyncs(health: ProxyHealth, endpoints: EndpointsByFamily | undefined): Promise<void> {
    const { now, lastProxySync } = this.#options;
    await this.#kubeProxy.refresh(SCRAPE_EVERY_MS, false);
    if (endpoints === undefined || !this.#kubeProxy.hasMetrics) return;
    for (const family of BOTH_FAMILIES)
      this.#rules[family].recordSync(lastProxySync(family), health === 'unhealthy', endpoints[family], now());
  }
}
