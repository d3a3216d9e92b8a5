/**
 * The ConfigMap in which each installer records the state of its node. The chart does not render it, so it outlives the DaemonSet's
 * pods. It tells the uninstall which hosts to clean, including nodes that are no longer selected.
 */

import type { ObjectName } from '../../kube/io/created-objects.ts';
import { recordOf } from '../../kube/raw.ts';
import { INSTALLER_NAME, LBD_NAMESPACE } from './permissions.ts';
import type { PodApi } from './pod-api.ts';

export const RECORDS: ObjectName = { kind: 'ConfigMap', namespace: LBD_NAMESPACE, name: INSTALLER_NAME };
const MAX_RECORD_LENGTH = 300;

/**
 * | state     | meaning                                                        |
 * | pending   | the installer has not changed the host yet                     |
 * | refused   | it cannot use the host                                         |
 * | installed | it has begun to put lbd there, with the gossip keys that follow |
 * | removed   | the host is clean                                              |
 * | kept      | at the uninstall, the host had an lbd that is not the chart's  |
 * | failed    | the removal failed                                             |
 */
export type NodeState = 'pending' | 'refused' | 'installed' | 'removed' | 'kept' | 'failed';
export type NodeRecord = { readonly state: NodeState; readonly reason?: string | undefined };
export type NodeRecords = ReadonlyMap<string, NodeRecord>;

export async function readRecords(api: PodApi): Promise<NodeRecords> {
  const entries = Object.entries(recordOf((await api.get(RECORDS))?.['data']));
  return new Map(
    entries.map(([node, text]) => {
      const [, state, reason] = /^(\w*)(?:: (.*))?/s.exec(String(text)) ?? [];
      return [node, { state: state as NodeState, reason }];
    }),
  );
}

/** True if the installer's files may be on the host. A state that a later version added counts as that. */
export function mayBeInstalled({ state }: NodeRecord): boolean {
  return !['pending', 'refused', 'removed', 'kept'].includes(state);
}

/** Writes a node's record. Resolves with false if the ConfigMap does not exist, as after an uninstall. */
export function updateRecord(api: PodApi, node: string, { state, reason }: NodeRecord): Promise<boolean> {
  const text = reason === undefined ? state : `${state}: ${reason}`.slice(0, MAX_RECORD_LENGTH);
  return api.patch(RECORDS, { data: { [node]: text } });
}

/** Writes a node's record, and creates the ConfigMap if necessary. */
export async function writeRecord(api: PodApi, node: string, record: NodeRecord): Promise<void> {
  if (await updateRecord(api, node, record)) return;
  await api.create(RECORDS);
  await updateRecord(api, node, record);
}
