/** Decides whether a host is healthy enough after an installation or upgrade for the rollout to go on to the next one. */

import type { BgpPeerStatus, StatusDocument } from '../../daemon/types.ts';

/** What worked on the host before the installer changed it. */
export type Baseline = { readonly hasPeers: boolean; readonly bgpPeers: readonly string[] };

/** `status` is undefined if lbd does not run. */
export function baselineOf(status: StatusDocument | undefined): Baseline {
  const peers = status?.bgp?.peers ?? [];
  return {
    hasPeers: status !== undefined && livePeersOf(status).length > 0,
    bgpPeers: peers.filter(isWorking).map(({ name }) => name),
  };
}

/** Returns why the rollout must wait at this host, besides the reasons of `/readyz`. */
export function rolloutBlockers(status: StatusDocument, before: Baseline): readonly string[] {
  const { reachable, error, allocator } = status.kubernetes;
  if (!reachable) return [`lbd cannot reach the API server${error === undefined ? '' : `: ${error}`}`];
  const peers = livePeersOf(status);
  const { holder, self } = allocator;
  const gossipProblem =
    before.hasPeers && peers.length === 0
      ? 'lbd has lost contact with all other hosts'
      : !self &&
        !peers.includes(holder ?? '') &&
        `lbd has no gossip with the allocator, ${holder || 'which is unknown'}`;
  const sessions = status.bgp?.peers ?? [];
  const down = sessions.filter((peer) => !isWorking(peer));
  // A bad peer in the ConfigMap ends the sessions before the baseline is taken, so a host without any session never passes.
  const missing = down.filter(
    ({ name }) => down.length === sessions.length || before.bgpPeers.includes(name),
  );
  return [
    ...configMapBlockers(status),
    ...(gossipProblem ? [`${gossipProblem}: check the gossip key and port`] : []),
    ...missing.map(
      ({ name, reason = 'no answer yet' }) => `the BGP session with ${name} is not established: ${reason}`,
    ),
  ];
}

/** A session that the old load balancer still has counts too, because the switch comes after the rollout. */
function isWorking({ state, heldBy }: BgpPeerStatus): boolean {
  return state === 'established' || heldBy !== undefined;
}

function configMapBlockers({ config, problems }: StatusDocument): readonly string[] {
  const { revision, refused, rolledBack } = config.configMap ?? {};
  if (revision !== undefined && refused === undefined && rolledBack === undefined) return [];
  const causes = problems.filter(({ code }) => code?.startsWith('config-map-')).map(({ text }) => text);
  return causes.length > 0 ? causes : ['lbd has not applied its ConfigMap'];
}

function livePeersOf({ election }: StatusDocument): readonly string[] {
  const members = election?.members ?? [];
  return members.filter(({ isSelf, state }) => !isSelf && state === 'alive').map(({ name }) => name);
}
