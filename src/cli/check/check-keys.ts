import type { GossipConfig } from '../../config/types.ts';
import { loadKeys } from '../../election/io/crypto/key-ring.ts';
import { plural } from '../render/text.ts';
import { note, type Section } from './check-report.ts';
import { checkSecret } from './check-secret.ts';

/** Checks that the daemon can load the gossip key file. `daemonGid` is undefined if the group `lbd` does not exist. */
export function checkKeys(gossip: GossipConfig | undefined, daemonGid?: number): Section {
  const file = gossip?.keyFile;
  if (file === undefined) return { title: 'Gossip', remarks: [] };
  const remark = checkSecret(file, daemonGid, () => {
    const keys = loadKeys(file);
    return note(`${file} has ${plural(keys.length, 'key')}; the active key is ${keys[0]?.id}.`);
  });
  return { title: 'Gossip', remarks: [remark] };
}
