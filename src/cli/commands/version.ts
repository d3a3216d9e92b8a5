import { errorText } from '../../lib/errors.ts';
import { ADDON_HASH, COMMIT, VERSION } from '../../lib/version.ts';
import type { CliIo } from '../cli-io.ts';
import { fetchStatus } from '../control-client.ts';
import { jsonText, printable } from '../render/text.ts';

export type VersionInfo = {
  readonly version: string;
  readonly commit: string;
  readonly node: string;
  /** The native addon's version. */
  readonly addon: string;
};

/** The timeout for querying the daemon's version. It is short because the version is not worth waiting for a busy daemon. */
const VERSION_TIMEOUT_MS = 1_000;

export function ownVersion(): VersionInfo {
  return { version: VERSION, commit: COMMIT, node: process.version, addon: ADDON_HASH };
}

export function formatVersion(info: VersionInfo): string {
  return printable(`${info.version} (${info.commit}), Node ${info.node}, addon ${info.addon}`);
}

/** Prints the versions of lbctl and of the daemon, which differ after an upgrade until the daemon restarts. */
export async function showVersion(socket: string, json: boolean, io: CliIo): Promise<void> {
  const lbctlVersion = ownVersion();
  const daemon = await fetchStatus(socket, VERSION_TIMEOUT_MS).catch((thrown: unknown) => errorText(thrown));
  if (json) {
    const lbd = typeof daemon === 'string' ? { error: daemon } : daemon.lbd;
    io.out(jsonText({ lbctl: lbctlVersion, lbd }));
    return;
  }
  io.out(`lbctl  ${formatVersion(lbctlVersion)}\n`);
  io.out(`lbd    ${typeof daemon === 'string' ? printable(daemon) : formatVersion(daemon.lbd)}\n`);
}
