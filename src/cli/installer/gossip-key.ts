/** Gives all installers the same gossip key, through a Secret. Two keys would split the hosts into two clusters that compete for VIPs. */

import { randomUUID } from 'node:crypto';
import { keyFileText, keyText, newKey, parseKeys } from '../../election/io/crypto/key-ring.ts';
import { ApiError } from '../../kube/io/api-client.ts';
import type { ObjectName } from '../../kube/io/created-objects.ts';
import { LEASE_NAME } from '../../kube/lease.ts';
import { type RawRecord, recordOf } from '../../kube/raw.ts';
import { objectText } from '../../kube/resource-paths.ts';
import { LbdError } from '../../lib/errors.ts';
import { mayBeInstalled, type NodeRecord, readRecords } from './node-records.ts';
import { GENERATED_SECRET, INSTALLER_NAME, LBD_NAMESPACE } from './permissions.ts';
import type { PodApi } from './pod-api.ts';

const ENTRY = 'gossip.keys';
export const KEY_SECRET: ObjectName = { kind: 'Secret', namespace: LBD_NAMESPACE, name: GENERATED_SECRET };

export type KeySources = {
  readonly node: string;
  /** The user's Secret, which the installer never writes. */
  readonly existingSecret: { readonly namespace: string; readonly name: string } | undefined;
  /** The text of the host's key file, if it has one. */
  readonly hostKeys: string | undefined;
  /** Whether the host's lbd gossips with other hosts. */
  readonly hasPeers: boolean;
};

/** Returns the text of the key file for this host. Throws if there is none yet, or if it would cut the host off from its peers. */
export async function chooseKeys(api: PodApi, sources: KeySources): Promise<string> {
  const { existingSecret } = sources;
  const name: ObjectName = existingSecret === undefined ? KEY_SECRET : { kind: 'Secret', ...existingSecret };
  const title = objectText('Secret', name);
  const hostIds = idsOf(sources.hostKeys ?? '');
  const ownKeys = hostIds.length > 0 ? sources.hostKeys : undefined;
  const secret = (await api.get(name)) ?? (existingSecret ? undefined : await createSecret(api, ownKeys));
  if (secret === undefined) throw failure(`${title} does not exist`);
  const entry = recordOf(secret['data'])[ENTRY];
  if (typeof entry !== 'string') throw failure(`${title} has no entry ${ENTRY}`);
  const text = keyFileText(Buffer.from(entry, 'base64'));
  const parsed = parseKeys(text);
  if (!parsed.ok) throw failure(`${title}: ${ENTRY}: ${parsed.error}`);
  const ids = idsOf(text);
  if (ids.join() === hostIds.join()) return text;
  // Hosts without an installer have no record. They probably have the same keys as this host.
  const peers = sources.hasPeers && !canGossip(ids, hostIds) ? { who: 'its peers', ids: hostIds } : undefined;
  const conflict = (await recordedConflict(api, sources.node, ids)) ?? peers;
  if (conflict === undefined) return text;
  throw failure(
    `${title} has the keys ${ids.join(', ')}, which would cut this host off from ${conflict.who}, with ${conflict.ids.join(', ')}. ` +
      'Change a key in three rollouts, each on all nodes that have lbd: append the new one, move it to the top, delete the old one',
  );
}

/** The record of a node with these keys. It has only their IDs. */
export function installedRecord(keys: string): NodeRecord {
  return { state: 'installed', reason: ['keys', ...idsOf(keys)].join(' ') };
}

/** Finds another Node whose lbd could not gossip with these keys. It counts even while it is off, or no longer selected. */
async function recordedConflict(api: PodApi, ownNode: string, ownIds: readonly string[]) {
  for (const [name, { state, reason = '' }] of await readRecords(api)) {
    const ids = reason.split(' ').slice(1);
    if (name === ownNode || state !== 'installed' || canGossip(ownIds, ids)) continue;
    if ((await api.get({ kind: 'Node', name })) !== undefined) return { who: name, ids };
  }
  return undefined;
}

/** Each side must be able to decrypt what the other encrypts with its first key. True if the other side's keys are unknown. */
function canGossip(own: readonly string[], other: readonly string[]): boolean {
  return other[0] === undefined || (own.includes(other[0]) && other.includes(own[0] ?? ''));
}

/** Creates the Secret with the host's keys, or with a new key if lbd has never run here. The first installer wins. */
async function createSecret(api: PodApi, hostKeys: string | undefined): Promise<RawRecord | undefined> {
  if (hostKeys === undefined && (await hasOtherHosts(api))) {
    // Another installer may have created the Secret and recorded its node in the meantime.
    const secret = await api.get(KEY_SECRET);
    if (secret !== undefined) return secret;
    throw failure(
      `${objectText('Secret', KEY_SECRET)} does not exist, but other hosts may have a gossip key, so none is generated. ` +
        "Delete the installer pod on a host that has the key, or create the Secret from that host's file: " +
        `kubectl -n ${LBD_NAMESPACE} create secret generic ${GENERATED_SECRET} --from-file=/etc/lbd/${ENTRY}. ` +
        `If no host has lbd, delete the Lease ${LEASE_NAME} and the ConfigMap ${INSTALLER_NAME} in ${LBD_NAMESPACE}`,
    );
  }
  const data = { [ENTRY]: Buffer.from(hostKeys ?? `${keyText(newKey())}\n`).toString('base64') };
  // With a field manager of its own, this fails instead of replacing another installer's key.
  await api.apply(KEY_SECRET, { data }, `${INSTALLER_NAME}-${randomUUID()}`).catch((error: unknown) => {
    if (!(error instanceof ApiError && error.failure.status === 409)) throw error;
  });
  return api.get(KEY_SECRET);
}

/** The Lease stays until `lbctl uninstall`, so it also reveals hosts that are off, or that a package manages. */
async function hasOtherHosts(api: PodApi): Promise<boolean> {
  const lease = await api.get({ kind: 'Lease', namespace: LBD_NAMESPACE, name: LEASE_NAME });
  return lease !== undefined || (await readRecords(api)).values().some(mayBeInstalled);
}

function idsOf(text: string): readonly string[] {
  const parsed = parseKeys(text);
  return parsed.ok ? parsed.value.map(({ id }) => id) : [];
}

function failure(message: string): LbdError {
  return new LbdError('installer.gossip-key', message);
}
