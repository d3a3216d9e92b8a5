/**
 * Says which nodes may serve the VIPs of `Local` Services until the API server has listed the endpoints. The source is the state
 * file. It may be old, so the host gossips `lacksEndpoints`, and a few members reply with the VIPs that its node may serve. For this
 * host's own node, the first of these sources that knows decides:
 *
 *   1. a member that reaches the API server
 *   2. the kernel: the previous lbd process served the VIP
 *   3. a member that has lost the API server
 *   4. the state file
 */

import { isDeepStrictEqual } from 'node:util';
import type { Member, NodesByService, Wanted } from '../../election/types.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { isSameSet } from '../../lib/comparison.ts';
import { fairOrder, namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { ListFilter } from '../../lib/reuse/list-filter.ts';
import { type OwnFacts, SETS } from '../../placement/facts/facts.ts';
import { nodesWith } from '../../placement/node-rules.ts';
import type { EndpointRecord, KnownEndpoints, NodesByVip } from './endpoint-record.ts';
import { MatchingServices } from './matching-services.ts';

/** How many members reply, so that a restart changes the metadata of only a few. */
export const MAX_REPLYING_MEMBERS = 3;
/** The entry of `peerEndpoints` that says that its sender reaches the API server. No Node can have this name. */
const CURRENT = '#current';

type ServicePolicy = Pick<Service, 'key' | 'externalTrafficPolicy'>;

export type SavedEndpointsOptions = {
  readonly host: { readonly name: string; readonly node: string };
  readonly boot: string;
  readonly record: Pick<EndpointRecord, 'lastKnown' | 'update' | 'close'>;
  readonly services: () => ReadonlyMap<ServiceKey, ServicePolicy>;
  readonly aliveMembers: () => Iterable<Pick<Member, 'name' | 'meta'>>;
  /** Called when `facts` or the result of `recall()` may have changed. */
  readonly onChange: () => void;
};

export type RecalledEndpoints = {
  /** Has no entry for a VIP about which nothing is known. */
  readonly nodes: NodesByVip;
  readonly sharers: ReadonlyMap<Ip, NodesByService>;
  readonly scaledToZero?: KnownEndpoints['scaledToZero'];
  /** Whether this host may act on the entry of a routed VIP. Its pods from before a reboot may never have started again. */
  readonly isReliable: (ip: Ip) => boolean;
};

type AppliedPlan = {
  readonly addresses: readonly DesiredAddress[];
  readonly wanted: Wanted;
  readonly endpointsSynced: boolean;
  readonly scaledToZero?: KnownEndpoints['scaledToZero'];
};

export class SavedEndpoints {
  readonly #options: SavedEndpointsOptions;
  #plan: AppliedPlan | undefined;
  #localVips: readonly DesiredAddress[] = [];
  readonly #localServices = new MatchingServices<ServicePolicy>(
    ({ externalTrafficPolicy }) => externalTrafficPolicy === 'Local',
  );
  readonly #localVipFilter = new ListFilter<DesiredAddress>();
  #facts: OwnFacts = {};
  #repliesText = '[]';
  /** Whether this node may serve each VIP, and the number of the source that says so. Outlasts the member that replied. */
  readonly #verdicts = new Map<
    Ip,
    { readonly mayServe: boolean | undefined; readonly source: 1 | 2 | 3 | 4 }
  >();

  constructor(options: SavedEndpointsOptions) {
    this.#options = options;
  }

  get facts(): OwnFacts {
    return this.#facts;
  }

  /** Call in each reconciliation until the endpoints are listed. */
  recall(desired: readonly DesiredAddress[], isHeld: (ip: Ip) => boolean): RecalledEndpoints {
    const { host, record, boot } = this.#options;
    const saved = record.lastKnown;
    const own = new Set([host.node]);
    const replies = this.#replies();
    const nodes = new Map<Ip, ReadonlySet<string> | undefined>();
    for (const { ip } of this.#withLocalPolicy(desired)) {
      let verdict = this.#verdicts.get(ip);
      verdict ??= isHeld(ip) ? { mayServe: true, source: 2 } : { mayServe: undefined, source: 4 };
      for (const reply of replies) {
        const mayServe = reply.has(subjectOf(host.node, ip));
        const source = reply.has(CURRENT) ? 1 : 3;
        if (source <= verdict.source && (mayServe || !reply.isPartial)) verdict = { mayServe, source };
      }
      this.#verdicts.set(ip, verdict);
      const isSaved = saved?.endpoints.has(ip) === true;
      const before = saved?.endpoints.get(ip);
      if (verdict.mayServe === false) nodes.set(ip, before?.difference(own) ?? new Set());
      else if (verdict.mayServe) nodes.set(ip, isSaved ? before?.union(own) : own);
      else if (isSaved) nodes.set(ip, before);
    }
    const isReliable = (ip: Ip) => {
      const source = this.#verdicts.get(ip)?.source;
      return source === 1 || (saved?.boot === boot && saved.endpoints.has(ip));
    };
    return { nodes, sharers: recallSharers(saved, nodes), scaledToZero: saved?.scaledToZero, isReliable };
  }

  /** Saves the plan's endpoints if they come from the API server. */
  apply(plan: AppliedPlan): void {
    const { record, boot } = this.#options;
    const { addresses, wanted, endpointsSynced, scaledToZero = new Set() } = plan;
    this.#plan = plan;
    this.#localVips = this.#withLocalPolicy(addresses);
    if (endpointsSynced) {
      this.#verdicts.clear();
      const excluded = [...nodesWith('isExcluded', wanted.nodeRules)].map(
        (node) => [node, 'is excluded from load balancing'] as const,
      );
      const yielding = new Map([...excluded, ...wanted.nodeRules.faults]);
      const endpoints = this.#endpointsOf(wanted);
      const sharers = new Map<Ip, NodesByService>();
      for (const ip of endpoints.keys()) {
        const byService = wanted.addresses.get(ip)?.nodesByService;
        if (byService !== undefined) sharers.set(ip, byService);
      }
      record.update({
        endpoints,
        ...(sharers.size > 0 && { sharers }),
        ...(scaledToZero.size > 0 && { scaledToZero }),
        yielding,
        boot,
      });
    }
    this.membersChanged();
  }

  membersChanged(): void {
    if (this.#plan === undefined) return;
    const { endpointsSynced, wanted } = this.#plan;
    const lacksEndpoints = !endpointsSynced && this.#localVips.length > 0;
    const peerEndpoints = endpointsSynced ? this.#ownReply(wanted.isFresh) : undefined;
    const facts = { ...(lacksEndpoints && { lacksEndpoints }), ...(peerEndpoints && { peerEndpoints }) };
    const repliesText = JSON.stringify(lacksEndpoints ? this.#replies() : []);
    if (repliesText === this.#repliesText && isDeepStrictEqual(facts, this.#facts)) return;
    [this.#facts, this.#repliesText] = [facts, repliesText];
    this.#options.onChange();
  }

  close(): Promise<void> {
    return this.#options.record.close();
  }

  #withLocalPolicy(addresses: readonly DesiredAddress[]): readonly DesiredAddress[] {
    const local = this.#localServices.keysIn(this.#options.services());
    return this.#localVipFilter.of(addresses, [local], ({ services }) =>
      services.some((key) => local.has(key)),
    );
  }

  /** The nodes of each `Local` VIP. Namespaces are interleaved, because the file and a reply drop their last entries when full. */
  #endpointsOf({ addresses }: Wanted): NodesByVip {
    const nodesOf = ({ ip }: DesiredAddress) => addresses.get(ip)?.nodes;
    const saved = this.#options.record.lastKnown?.endpoints;
    const isSaved = (vip: DesiredAddress) => saved?.has(vip.ip) && isSameSet(saved.get(vip.ip), nodesOf(vip));
    if (saved?.size === this.#localVips.length && this.#localVips.every(isSaved)) return saved;
    const tenantOf = ({ services }: DesiredAddress) => namespaceOf(services[0] ?? '');
    const vips = fairOrder(this.#localVips, tenantOf, (vip) => (nodesOf(vip)?.size ?? 0) + 1);
    return new Map(vips.map((vip) => [vip.ip, nodesOf(vip)]));
  }

  #replies() {
    const { aliveMembers, host } = this.#options;
    return [...aliveMembers()].flatMap(({ meta: { facts } }) =>
      facts.peerEndpoints?.has(host.node) ? facts.peerEndpoints : [],
    );
  }

  #ownReply(isFresh: boolean): readonly string[] | undefined {
    const { aliveMembers, host, record } = this.#options;
    const askers: string[] = [];
    let rank = 0;
    for (const { name, meta } of aliveMembers()) {
      if (name !== host.name && meta.facts.lacksEndpoints) askers.push(meta.node);
      else if (name < host.name) rank += 1;
      if (rank === MAX_REPLYING_MEMBERS) return undefined;
    }
    if (askers.length === 0) return undefined;
    const subjects = isFresh ? [CURRENT] : [];
    for (const node of askers.sort()) {
      subjects.push(node);
      for (const [ip, nodes] of record.lastKnown?.endpoints ?? []) {
        // One entry beyond the limit marks the set as partial.
        if (subjects.length > SETS.peerEndpoints.max) return subjects;
        if (nodes?.has(node) !== false) subjects.push(subjectOf(node, ip));
      }
    }
    return subjects;
  }
}

function subjectOf(node: string, ip: Ip): string {
  return `${node} ${ip}`;
}

/** The saved nodes of each Service. A node that has since been found to serve the VIP also serves the Services that placed it. */
function recallSharers(
  saved: KnownEndpoints | undefined,
  recalled: NodesByVip,
): RecalledEndpoints['sharers'] {
  const sharers = new Map<Ip, NodesByService>();
  for (const [ip, byService] of saved?.sharers ?? []) {
    const [before, current] = [saved?.endpoints.get(ip), recalled.get(ip)];
    const corrected = (nodes: ReadonlySet<string>) =>
      current && before?.isSubsetOf(nodes) ? nodes.difference(before).union(current) : nodes;
    sharers.set(ip, new Map(Array.from(byService, ([key, nodes]) => [key, nodes && corrected(nodes)])));
  }
  return sharers;
}
