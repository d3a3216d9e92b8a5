import { execFile } from 'node:child_process';

const TIMEOUT_MS = 5_000;

/** How full a systemd unit's file descriptor store is. */
export type StoreUsage = { readonly count: number; readonly max: number };

/**
 * Asks systemd how many descriptors it stores for the unit. The count includes all that lbd has sent, because systemd handles
 * notifications before D-Bus requests. Undefined on failure, or if this process is not the unit's main process.
 */
export function queryStoreUsage(unit: string): Promise<StoreUsage | undefined> {
  const args = ['show', '--property=MainPID,NFileDescriptorStore,FileDescriptorStoreMax', unit];
  return new Promise<StoreUsage | undefined>((resolve) => {
    execFile('systemctl', args, { timeout: TIMEOUT_MS, killSignal: 'SIGKILL' }, (error, stdout) =>
      resolve(error === null ? parseStoreUsage(stdout, process.pid) : undefined),
    );
    // execFile() throws some spawn failures, such as ENOMEM, instead of passing them to the callback.
  }).catch(() => undefined);
}

export function parseStoreUsage(output: string, pid: number): StoreUsage | undefined {
  const [mainPid, count, max] = ['MainPID', 'NFileDescriptorStore', 'FileDescriptorStoreMax'].map(
    (name) => new RegExp(`^${name}=(\\d+)$`, 'm').exec(output)?.[1],
  );
  if (mainPid !== String(pid) || count === undefined || max === undefined) return undefined;
  return { count: Number(count), max: Number(max) };
}
