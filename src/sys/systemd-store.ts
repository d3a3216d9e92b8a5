import { execFile } from 'node:child_process';

const TIMEOUT_MS = 5_000;

/** The file descriptor store of a unit. */
export type StoreUsage = { readonly count: number; readonly max: number };

/**
 * Asks systemctl for the store of the unit. systemd handles notifications before D-Bus requests, so the count includes everything that was
 * sent before. Undefined without an answer, and when the unit does not run this process. Never rejects.
 */
export function askStoreUsage(unit: string): Promise<StoreUsage | undefined> {
  const args = ['show', '--property=MainPID,NFileDescriptorStore,FileDescriptorStoreMax', unit];
  return new Promise<StoreUsage | undefined>((resolve) => {
    execFile('systemctl', args, { timeout: TIMEOUT_MS, killSignal: 'SIGKILL' }, (error, stdout) =>
      resolve(error === null ? parseStoreUsage(stdout, process.pid) : undefined),
    );
    // Some failures to start a process, such as ENOMEM, are thrown.
  }).catch(() => undefined);
}

export function parseStoreUsage(shown: string, pid: number): StoreUsage | undefined {
  const [main, count, max] = ['MainPID', 'NFileDescriptorStore', 'FileDescriptorStoreMax'].map(
    (name) => new RegExp(`^${name}=(\\d+)$`, 'm').exec(shown)?.[1],
  );
  if (main !== String(pid) || count === undefined || max === undefined) return undefined;
  return { count: Number(count), max: Number(max) };
}
