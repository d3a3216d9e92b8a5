/** Lists this host's BGP peers, with errors and warnings that can be found only on the host. Pure. */

import { type BgpHostView, excludedPeers, type PeerTarget, peersOf } from '../../bgp/peers.ts';
import { selectorText, selectsNode } from '../../bgp/selectors.ts';
import type { BgpConfig } from '../../config/types.ts';
import { redundancyProtocolOf } from '../../iface/shared-gateway.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { appliesTo, matchesAny } from '../../lib/text/glob.ts';
import { plural } from '../render/text.ts';
import { error, judgedByDaemon, note, type Remark, unseen, warning } from './check-report.ts';

export type BgpHostContext = {
  readonly hostView: BgpHostView;
  /** Returns this host's source IP for a session; undefined if there is no route to the peer. */
  readonly sourceOf: (target: PeerTarget) => Ip | undefined;
  readonly macOf: (target: PeerTarget) => Mac | undefined;
  /** Returns where the `[[bgp.peer]]` with this index is written, such as `/etc/lbd.toml:12`. */
  readonly locationOf: (peer: number) => string;
};

type Session = { readonly target: PeerTarget; readonly source: Ip | undefined };

export function describeBgp(bgp: BgpConfig, context: BgpHostContext): readonly Remark[] {
  const { hostView, sourceOf, macOf } = context;
  const { targets, problems, shadowed } = peersOf(bgp, hostView, sourceOf);
  // Remove duplicate BGP sessions: one `[[bgp.peer]]` may discover the same gateway in two ways.
  const sessions = [
    ...new Map(targets.map((target) => [`${bgp.peers.indexOf(target.config)} ${target.key}`, target])),
  ].map(([, target]) => ({ target, source: sourceOf(target) }));
  return [
    ...sessions.map(describeSession).map(judgedByDaemon),
    ...problems.map(({ name, problem }) => judgedByDaemon(warning(`${name}: ${problem}.`))),
    ...shadowed.map(({ name, reason }) => warning(`${name} is not used on this node: ${reason}.`)),
    ...describeOtherHostsPeers(bgp, hostView.name).map(judgedByDaemon),
    ...describeSelectors(bgp, hostView).map(judgedByDaemon),
    ...sessions.flatMap((session, index) => findDuplicate(session, sessions.slice(0, index), bgp, context)),
    ...sessions.flatMap(({ target }) => sharedGatewayWarnings(target, macOf(target))),
  ];
}

function describeSession({ target, source }: Session): Remark {
  const { name, address, nic, config } = target;
  const endpoint = nic === undefined ? address : `${address} on ${nic}`;
  if (source === undefined) return warning(`${name}: this host has no route to ${endpoint}.`);
  const parts = [
    // Omit the peer's IP if its name already ends with it, as the name of a discovered gateway does.
    ...(name.endsWith(address) ? [] : [endpoint]),
    ...(config.port === 179 ? [] : [`port ${config.port}`]),
    config.asn === undefined ? 'any AS' : `AS ${config.asn}`,
    `from ${source}, AS ${config.localAsn}`,
  ];
  return note(`${name}: ${parts.join(', ')}.`);
}

/** Reports which BGP peers and rules `node_selector` excludes on this host. These are only notes, since often only some nodes run BGP. */
function describeSelectors(bgp: BgpConfig, hostView: BgpHostView): readonly Remark[] {
  const { peers, rules } = bgp;
  const { name: hostName, labels } = hostView;
  if (labels === undefined) {
    const hasSelectors = [...peers, ...rules].some(
      ({ hosts, nodeSelector }) => nodeSelector && appliesTo(hosts, hostName),
    );
    return hasSelectors
      ? [unseen('the peers and rules with a node_selector, because the Nodes were not listed.')]
      : [];
  }
  const ruleNotes = rules.flatMap(({ hosts, nodeSelector }, index) => {
    if (nodeSelector === undefined || !appliesTo(hosts, hostName)) return [];
    const verb = selectsNode(nodeSelector, labels) ? 'applies' : 'does not apply';
    return [
      note(
        `Rule ${index + 1} of [[bgp.advertise]] ${verb} on this host: ${selectorText('node_selector', nodeSelector)}.`,
      ),
    ];
  });
  const excluded = excludedPeers(bgp, hostView);
  return [
    ...excluded.map(({ name, reason }) => note(`${name} is not a peer of this host: ${reason}.`)),
    ...ruleNotes,
  ];
}

function describeOtherHostsPeers({ peers }: BgpConfig, hostName: string): readonly Remark[] {
  const others = peers.filter(({ hosts }) => !appliesTo(hosts, hostName));
  if (others.length === 0) return [];
  if (others.length < peers.length)
    return [
      note(`${plural(others.length, 'more peer')} ${others.length === 1 ? 'is' : 'are'} for other hosts.`),
    ];
  const lowerCaseName = hostName.toLowerCase();
  const differsInCase = others.some(({ hosts }) =>
    matchesAny(
      hosts.map((host) => host.toLowerCase()),
      lowerCaseName,
    ),
  );
  const hint = differsInCase ? '; host names are case-sensitive' : '';
  return [warning(`No [[bgp.peer]] applies to this host: its host.name is "${hostName}"${hint}.`)];
}

/** Reports two peers that resolve to the same BGP session on this host. The configuration parser catches only identical settings. */
function findDuplicate(
  { target, source }: Session,
  earlierSessions: readonly Session[],
  { peers }: BgpConfig,
  { locationOf }: BgpHostContext,
): readonly Remark[] {
  const other = earlierSessions.find(
    (session) =>
      session.source === source &&
      session.target.address === target.address &&
      session.target.nic === target.nic &&
      session.target.config.port === target.config.port,
  );
  if (other === undefined || source === undefined) return [];
  const [first, second] = [other.target, target].map(
    ({ name, config }) => `${name} on ${locationOf(peers.indexOf(config))}`,
  );
  const problem = `${first} and ${second} are the same router, ${target.address}, which accepts only one session from ${source}`;
  return [error(`${problem}: remove one, or give it another source.`)];
}

function sharedGatewayWarnings({ name, address }: PeerTarget, mac: Mac | undefined): readonly Remark[] {
  const protocol = mac === undefined ? undefined : redundancyProtocolOf(mac);
  if (protocol === undefined) return [];
  const problem = `routers share ${address} by ${protocol} (${mac}), so only the active one would learn the routes`;
  return [warning(`${name}: ${problem}: add a [[bgp.peer]] for each router, with its own address.`)];
}
