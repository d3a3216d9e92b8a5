import { ApiClient } from '../../kube/io/api-client.ts';
import {
  type CreatedObjects,
  clearStatus,
  deleteObject,
  findCreated,
  planCleanup,
  type StatusCleanup,
} from '../../kube/io/created-objects.ts';
import { Credentials } from '../../kube/io/credentials/credentials.ts';
import { awaitRenewal } from '../../kube/io/fetch-lease.ts';
import type { KubeconfigAccess } from '../../kube/io/get-once.ts';
import type { LeaseRecord } from '../../kube/lease.ts';
import { objectText } from '../../kube/resource-paths.ts';
import { ALLOCATED } from '../../kube/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { instant } from '../../lib/time.ts';
import type { CliIo } from '../cli-io.ts';
import { plural, printable } from '../render/text.ts';
import { adminKubeconfig } from './kubeconfig.ts';

/** Timing for detecting a running lbd by the allocator Lease. Its holder renews it every 4 s, and other hosts read it within 9 s. */
const LEASE_POLLING = { watchMs: 10_000, everyMs: 500 };
const EVENT_DELETE_BATCH = 16;

export type UninstallOptions = {
  readonly adminKubeconfig?: string;
  readonly adminContext?: string;
  readonly keepVips: boolean;
  readonly dryRun: boolean;
  /** Called before each removal. It stops the command by throwing. */
  readonly beforeRemoval?: () => Promise<void>;
};

/** One object or status entry to delete from the cluster. `description` completes the message "removed …". */
type Removal = { readonly description: string; readonly run: () => Promise<void> };

/** Implements `lbctl uninstall`. Throws if lbd still runs on any host or a request fails. Running it again finishes the job. */
export async function uninstall(
  options: UninstallOptions,
  io: CliIo,
  polling = LEASE_POLLING,
): Promise<void> {
  const print = (text: string): void => io.out(`${printable(text)}\n`);
  const { adminContext: context, dryRun } = options;
  const adminAccess = {
    path: options.adminKubeconfig ?? adminKubeconfig(io, context),
    context,
    mayBeExposed: true,
  };
  const now = () => instant(performance.now());
  const credentials = new Credentials({ ...adminAccess, logger: SILENT_LOGGER, now });
  try {
    print(`cluster: ${credentials.server}, from ${adminAccess.path}`);
    const client = new ApiClient(credentials, now);
    const created = await findCreated(client);
    const cleanups = created.services.map((service) => planCleanup(service, options.keepVips));
    const removals = removalsOf(created, cleanups, client);
    const adopted = cleanups.filter(({ conditions }) => conditions[ALLOCATED] !== null);
    if (adopted.length > 0)
      print(
        `keeping the condition ${ALLOCATED} of ${plural(adopted.length, 'Service')}, so that a new install recognises the VIPs that lbd adopted`,
      );
    if (removals.length === 0)
      return print(`nothing ${adopted.length > 0 ? 'else ' : ''}of lbd is left in this cluster`);
    for (const { key, ingress, ingressManager } of created.services)
      if (ingressManager !== undefined && ingress.length > 0)
        print(
          `keeping ${ingress.map(({ ip }) => ip).join(', ')} in the status of Service ${key}: ${ingressManager} wrote it, not lbd`,
        );
    if (dryRun) {
      for (const { description } of removals) print(`would remove ${description}`);
      return print(
        'nothing was changed; to remove these, stop lbd on all hosts and run this without --dry-run',
      );
    }
    for (const lease of created.leases) await refuseWhileRunning(adminAccess, lease, print, polling);
    for (const { description, run } of removals) {
      await options.beforeRemoval?.();
      await run().catch((cause: unknown) => {
        if (!(cause instanceof LbdError)) throw cause;
        const message = `cannot remove ${description}: ${errorText(cause)}; run this command again to remove the rest`;
        throw new LbdError('cli.uninstall-failed', message);
      });
      print(`removed ${description}`);
    }
    print('lbd is removed from the cluster; if a host still has lbd from a package, remove that next');
  } finally {
    credentials.close();
  }
}

function removalsOf(
  created: CreatedObjects,
  cleanups: readonly StatusCleanup[],
  client: ApiClient,
): readonly Removal[] {
  const { events } = created;
  const objects = created.objects.map((object) => ({
    description: objectText(object.kind, object),
    run: () => deleteObject(client, object),
  }));
  const statuses = cleanups.flatMap((cleanup) => {
    const { service, conditions, removesVips } = cleanup;
    const vips = removesVips ? service.ingress.flatMap(({ ip }) => ip ?? []) : [];
    const types = Object.keys(service.conditions ?? {});
    const parts = [...vips, ...types.filter((type) => type !== ALLOCATED || conditions[ALLOCATED] === null)];
    const description = `from the status of Service ${service.key}: ${parts.join(', ')}`;
    return parts.length === 0 ? [] : { description, run: () => clearStatus(client, cleanup) };
  });
  const deleteEvents = async (): Promise<void> => {
    for (let first = 0; first < events.length; first += EVENT_DELETE_BATCH)
      await Promise.all(
        events.slice(first, first + EVENT_DELETE_BATCH).map((event) => deleteObject(client, event)),
      );
  };
  const description = plural(events.length, 'Event');
  return [...objects, ...statuses, ...(events.length === 0 ? [] : [{ description, run: deleteEvents }])];
}

/** Throws if a host still renews the allocator Lease. Its lbd would keep announcing VIPs that kube-proxy no longer forwards. */
async function refuseWhileRunning(
  adminAccess: KubeconfigAccess,
  { namespace, record }: CreatedObjects['leases'][number],
  print: (text: string) => void,
  polling: typeof LEASE_POLLING,
): Promise<void> {
  const watchMs = watchMsOf(record, polling);
  if (watchMs === 0) return;
  print('checking that lbd no longer runs on any host ...');
  const holder = await awaitRenewal(adminAccess, namespace, record, { ...polling, watchMs });
  if (holder.ok && holder.value === undefined) return;
  const cause = holder.ok
    ? `lbd still runs on ${holder.value}, and possibly on other hosts; run "systemctl stop lbd" on each`
    : `cannot check whether lbd still runs: ${holder.error}`;
  throw new LbdError('cli.still-running', `nothing was changed: ${cause}`, {
    fields: { holder: holder.ok ? holder.value : undefined },
  });
}

/**
 * Returns how long to watch the allocator Lease for a sign of a running lbd. Another host can acquire the Lease only after it
 * expires, so the watch lasts beyond that. A Lease with a holder is always watched, because the holder's clock may be wrong.
 */
function watchMsOf(
  { holder, renewTime = '', durationMs }: LeaseRecord,
  { watchMs }: typeof LEASE_POLLING,
): number {
  const ageMs = Math.abs(Date.now() - Date.parse(renewTime)) || 0;
  return Math.max(durationMs + watchMs - ageMs, holder === '' ? 0 : watchMs);
}
