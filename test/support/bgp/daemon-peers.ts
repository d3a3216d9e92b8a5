import type { BgpPeerStatus, StatusDocument } from '../../../src/daemon/types.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { unixRequest } from '../unix-http.ts';
import { waitFor } from '../wait.ts';

/** What the lbd on a host reports and records about its BGP peers, however it was started. */

export async function peersOf(host: LabHost): Promise<readonly BgpPeerStatus[]> {
  const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', '/v1/status');
  return (JSON.parse(text) as StatusDocument).bgp?.peers ?? [];
}

export function isUp({ state }: BgpPeerStatus): boolean {
  return state === 'established';
}

/** Waits until the peer with this name is as expected. */
export function waitForPeer(
  host: LabHost,
  name: string,
  isExpected: (peer: BgpPeerStatus) => boolean,
): Promise<BgpPeerStatus> {
  return waitFor(
    async () => {
      const peers = await peersOf(host);
      const found = peers.find((each) => each.name === name);
      if (found !== undefined && isExpected(found)) return found;
      throw new Error(JSON.stringify(peers));
    },
    { describe: `${name} at ${host.name}` },
  );
}

export const RECORD = '/run/lbd/bgp.json';

/** Resolves with the record for the next lbd once it has these addresses and so many peers. lbd writes it with a delay. */
export function waitForRecord(host: LabHost, ips: readonly string[], peers: number): Promise<string> {
  return waitFor(
    async () => {
      const text = await host.readFile(RECORD);
      if (ips.every((ip) => text.includes(ip)) && JSON.parse(text).peers.length === peers) return text;
      throw new Error(text);
    },
    { describe: `a record with ${ips.join(', ')} and ${peers} peers on ${host.name}` },
  );
}
