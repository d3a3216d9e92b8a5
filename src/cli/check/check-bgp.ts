import { readPassword } from '../../bgp/io/password.ts';
import { type PeerTarget, peersOf } from '../../bgp/peers.ts';
import { type OwnLabels, ownLabels, selectsNode } from '../../bgp/selectors.ts';
import type { LoadedFiles } from '../../config/io/load.ts';
import type { BgpConfig } from '../../config/types.ts';
import type { Node } from '../../kube/types.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { sourceTowards } from '../../sys/sockets/source-address.ts';
import { judgedByDaemon, type Section, unseen } from './check-report.ts';
import { checkSecret, describeSecret } from './check-secret.ts';
import { describeBgp } from './describe-bgp.ts';
import type { ObservedHost } from './observe-host.ts';
import { describeOtherSpeaker, findOtherSpeakers } from './other-speakers.ts';

export const BGP_TITLE = 'BGP';

/** Checks the `[bgp]` configuration against this host's network state (`observed`) and the labels of the Kubernetes Nodes. */
export function checkBgp(
  loaded: Pick<LoadedFiles, 'config' | 'values'>,
  observed: ObservedHost | string,
  nodes: readonly Node[] | undefined,
  daemonGid: number | undefined,
  isSessionDown = false,
): Section {
  const title = BGP_TITLE;
  const { bgp, host, kubernetes } = loaded.config;
  if (bgp === undefined) return { title, remarks: [] };
  const labels = ownLabels(nodes && new Map(nodes.map((node) => [node.name, node.labels ?? {}])), host.node);
  const passwordRemarks = passwordFiles(bgp, host.name, labels).map((file) => {
    const remark = checkSecret(file, daemonGid, () =>
      describeSecret(file, 'a password', Buffer.from(readPassword(file)).toString()),
    );
    // lbd reads the file when it connects, so only a session that is down reports an unusable one.
    return isSessionDown && remark.severity === 'error' ? judgedByDaemon(remark) : remark;
  });
  if (typeof observed === 'string')
    return { title, remarks: [unseen(`the peers of this host: ${observed}.`), ...passwordRemarks] };
  const { links, neighbours, bgpView } = observed;
  const ifIndexOf = ({ nic }: PeerTarget) => links.find(({ name }) => name === nic)?.index;
  const defaultSourceOf = (target: PeerTarget) => sourceTowards(target.address, ifIndexOf(target) ?? 0);
  const hostView = { ...bgpView, labels };
  const remarks = describeBgp(bgp, {
    hostView,
    sourceOf: (target) => {
      const routeSource = defaultSourceOf(target);
      return routeSource === undefined ? undefined : (target.source ?? routeSource);
    },
    macOf: (target) => {
      const entries = neighbours.ok ? neighbours.value : [];
      const isPeerNic = (ifIndex: number) => target.nic === undefined || ifIndex === ifIndexOf(target);
      return entries.find(({ ip, ifIndex, mac }) => ip === target.address && isPeerNic(ifIndex) && mac)?.mac;
    },
    locationOf: (peerIndex) => locationOf(loaded, peerIndex),
  });
  const sessions = peersOf(bgp, hostView).targets.map((target) => ({
    ...target,
    router: target.address,
    defaultSource: defaultSourceOf(target),
  }));
  const speakers = sessions.length === 0 ? [] : findOtherSpeakers(kubernetes.compat ?? []);
  const conflicts = speakers.flatMap((speaker) => describeOtherSpeaker(speaker, sessions));
  const skipped = neighbours.ok ? [] : [unseen(`whether routers share a gateway: ${neighbours.error}.`)];
  return { title, remarks: [...remarks, ...conflicts, ...skipped, ...passwordRemarks] };
}

function passwordFiles({ peers }: BgpConfig, hostName: string, labels: OwnLabels): readonly string[] {
  const ownPeers = peers.filter(
    ({ hosts, nodeSelector }) => appliesTo(hosts, hostName) && selectsNode(nodeSelector, labels),
  );
  return [
    ...new Set(ownPeers.flatMap(({ passwordFile }) => (passwordFile === undefined ? [] : [passwordFile]))),
  ];
}

/** Returns where a `[[bgp.peer]]` is written, as `file:line`. Uses its first key, because the parser records no line for a table. */
function locationOf(loaded: Pick<LoadedFiles, 'values'>, peerIndex: number): string {
  const value = loaded.values().find(({ path: [table, list, index], origin }) => {
    return table === 'bgp' && list === 'peer' && index === peerIndex && origin !== undefined;
  });
  return value?.origin === undefined ? `bgp.peer[${peerIndex}]` : `${value.origin.file}:${value.origin.line}`;
}
