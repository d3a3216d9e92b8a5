/** The part of `lbctl setup` that checks the configuration and starts the systemd unit. */

import { spawn } from 'node:child_process';
import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import { filesDigestOf } from '../../config/io/load.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { check } from '../check/check.ts';
import { type CliIo, EXIT_OK } from '../cli-io.ts';
import { fetchConfig } from '../control-client.ts';
import { isUnitMissing, runProgram } from '../doctor/unit-state.ts';
import type { ExistingConfig } from './configuration.ts';
import type { PlannedSteps, Step } from './steps.ts';

const UNIT = 'lbd';

export function requireRoot(): void {
  if (process.geteuid?.() === 0) return;
  throw new LbdError('setup.not-root', 'this command must run as root, to read and write /etc/lbd; use sudo');
}

/** Throws if setup could not start lbd, as after an install with npm. A dry run only warns. */
export async function requireUnit(io: CliIo, isDryRun = false): Promise<void> {
  if (!(await isUnitMissing(runProgram))) return;
  const message =
    'setup starts lbd with systemd, but this host has no systemd unit lbd.service. To run lbd on a node, install its package ' +
    '(deb, rpm or tarball) or the Helm chart. An install with npm includes no service';
  if (!isDryRun) throw new LbdError('setup.no-unit', message);
  io.err(`warning: ${message}\n`);
}

/**
 * Returns the step that runs `lbctl check`. `nextStep` is the advice to print if it finds errors. With `services`, for a migration,
 * it prints the whole report, which shows what happens to each Service. `asStart` is for a host that joins, and must accept the
 * configuration that the other hosts run with.
 */
export function checkStep(io: CliIo, nextStep: string, services = false, { asStart = false } = {}): Step {
  return {
    command: services ? 'lbctl check --services' : 'lbctl check',
    run: async () => {
      const status = await check(
        DEFAULT_CONFIG_FILE,
        { offline: false, services, isBrief: !services, asStart },
        io,
      );
      if (status === EXIT_OK) return '';
      io.err(`lbd was not started: fix the errors above, then ${nextStep}\n`);
      return undefined;
    },
  };
}

/** Plans the step that starts or restarts lbd. `hasChanges`: earlier steps change files that lbd reads at startup. */
export async function planService(existing: ExistingConfig, hasChanges: boolean): Promise<PlannedSteps> {
  const isActive = (await runProgram('systemctl', ['is-active', UNIT])).ok;
  if (isActive && !hasChanges && (await isConfigRunning(existing)))
    return { existingNotes: ['lbd is running with this configuration'], steps: [] };
  // Restart instead of reloading, because lbd reads `[gossip]` and the kubeconfig path only at startup.
  const args = isActive ? ['restart', UNIT] : ['enable', '--now', UNIT];
  return {
    existingNotes: [],
    steps: [{ command: `systemctl ${args.join(' ')}`, run: () => systemctl(args) }],
  };
}

async function isConfigRunning({ config, digest }: ExistingConfig): Promise<boolean> {
  try {
    const running = await fetchConfig(config.control.socket);
    return filesDigestOf(running) === digest && running.waiting.length === 0;
  } catch (thrown) {
    if (thrown instanceof LbdError) return false;
    throw thrown;
  }
}

/** Runs systemctl, which waits until lbd is ready and prints its own errors. */
function systemctl(args: readonly string[]): Promise<string> {
  const command = `systemctl ${args.join(' ')}`;
  const { promise, resolve, reject } = Promise.withResolvers<string>();
  const rejectWith = (reason: string) =>
    reject(new LbdError('setup.not-started', `"${command}" ${reason}; see "journalctl --unit ${UNIT}"`));
  const child = spawn('systemctl', args, { stdio: ['ignore', 'inherit', 'inherit'] });
  child.once('error', (error) => rejectWith(`cannot run: ${errorText(error)}`));
  child.once('exit', (code, signal) =>
    code === 0 ? resolve('lbd is running') : rejectWith(`failed (${signal ?? code})`),
  );
  return promise;
}
