/**
 * Decides whether the uninstall Job may act (ADR 24). A Job can outlive the command that created it, and a later release has the same
 * names. So the Job identifies its release by the DaemonSet, and checks before each change that this is still the same object.
 */

import type { ObjectName } from '../../kube/io/created-objects.ts';
import { fullListOf, type RawRecord, recordOf } from '../../kube/raw.ts';
import { objectText } from '../../kube/resource-paths.ts';
import { LbdError } from '../../lib/errors.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { mayBeInstalled, readRecords } from './node-records.ts';
import { GUARD_CONFIG_MAP, INSTALLER_NAME } from './permissions.ts';
import type { PodApi } from './pod-api.ts';

export type JobIdentity = {
  readonly api: PodApi;
  readonly namespace: string;
  /** The Job's name, if it is a Helm hook. Undefined if the user asked for the uninstall with a value. */
  readonly hookName: string | undefined;
};

export type OwnRelease = {
  /** Fails if the DaemonSet was replaced. */
  patchDaemonSet(spec: RawRecord): Promise<unknown>;
  /** Throws unless the DaemonSet is still the same object, and its pods remove lbd. */
  confirm(): Promise<void>;
};

/** Returns the Job's release, or why the Job has nothing to do. Throws if hosts have lbd, but no DaemonSet is left to clean them. */
export async function findOwnRelease({
  api,
  namespace,
  hookName,
}: JobIdentity): Promise<Result<OwnRelease, string>> {
  const hook =
    hookName === undefined
      ? undefined
      : metadataOf(await api.get({ kind: 'Job', namespace, name: hookName }));
  const notHelm = hook && (await whyNotHelm(api, namespace, hook));
  if (notHelm !== undefined)
    return fail(`${notHelm}. To uninstall without Helm, set the value uninstall to true`);
  const name: ObjectName = { kind: 'DaemonSet', namespace, name: INSTALLER_NAME };
  const title = objectText('DaemonSet', name);
  const daemonSet = await api.get(name);
  if (daemonSet === undefined) {
    if (!(await readRecords(api)).values().some(mayBeInstalled)) return fail(`${title} does not exist`);
    throw stopped(
      `nothing was changed: hosts have lbd, but ${title}, which would clean them, does not exist. ` +
        'To remove lbd, uninstall with --no-hooks, install the chart, and uninstall again',
    );
  }
  // The value "uninstall" renders the DaemonSet with the command to remove. A hook is created after its release's DaemonSet.
  const isOwn =
    hook === undefined ? removesLbd(daemonSet) : createdMs(metadataOf(daemonSet)) < createdMs(hook);
  if (!isOwn) return fail(`${title} belongs to a later installation than this Job`);
  const { uid } = metadataOf(daemonSet);
  return ok({
    // The API server refuses a patch that would change the UID.
    patchDaemonSet: (spec) => api.patch(name, { metadata: { uid }, spec }),
    async confirm() {
      const current = await api.get(name);
      if (metadataOf(current)['uid'] !== uid || !removesLbd(current))
        throw stopped(`the uninstall was stopped, because ${title} was deleted or installed again`);
    },
  });
}

/** `helm template` renders hooks like other objects, so this Job also runs when a user applies its output. */
async function whyNotHelm(
  api: PodApi,
  namespace: string,
  jobMetadata: RawRecord,
): Promise<string | undefined> {
  const writers = fullListOf(jobMetadata['managedFields']).map(recordOf);
  if (!writers.some(({ manager }) => /helm/i.test(String(manager)))) return 'Helm did not create this Job';
  const guard: ObjectName = { kind: 'ConfigMap', namespace, name: GUARD_CONFIG_MAP };
  if ((await api.get(guard)) === undefined) return undefined;
  return `${objectText('ConfigMap', guard)} exists, so the chart's hooks were applied as ordinary objects`;
}

function removesLbd(daemonSet: RawRecord | undefined): boolean {
  const pod = recordOf(recordOf(recordOf(daemonSet?.['spec'])['template'])['spec']);
  return fullListOf(pod['containers']).some((container) =>
    fullListOf(recordOf(container)['args']).includes('remove'),
  );
}

function metadataOf(object: RawRecord | undefined): RawRecord {
  return recordOf(object?.['metadata']);
}

function createdMs(metadata: RawRecord): number {
  return Date.parse(String(metadata['creationTimestamp']));
}

function stopped(message: string): LbdError {
  return new LbdError('installer.unclean', message);
}
