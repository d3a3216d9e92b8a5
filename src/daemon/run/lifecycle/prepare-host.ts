import { errorText, LbdError } from '../../../lib/errors.ts';
import { missingCapabilities } from '../../../sys/capabilities.ts';
import { makeDirectory } from '../../../sys/files/directory.ts';
import type { DaemonLogger } from './logger.ts';

/** Throws `LbdError` if lbd lacks a capability that it needs to add or probe addresses. */
export function requireCapabilities(): void {
  const missing = missingCapabilities();
  if (missing.length === 0) return;
  throw new LbdError(
    'host.not-permitted',
    `lbd lacks ${missing.join(' and ')}: run it as root, or through its systemd unit`,
    { fields: { missing } },
  );
}

/** Creates the state directory. A failure is only logged, because lbd must serve VIPs even on a full or read-only disk. */
export function makeStateDirectory(path: string, logger: DaemonLogger): void {
  try {
    makeDirectory(path, 0o750);
  } catch (error) {
    logger.error({ path, error: errorText(error) }, 'state.directory-failed');
  }
}
