/** Defines every file of a support bundle and how to collect it. To add one, extend `DAEMON_SOURCES` or `HOST_SOURCES`. */

import { readFileSync } from 'node:fs';
import { arch, availableParallelism, freemem, loadavg, release, totalmem, uptime } from 'node:os';
import type { ConfigListing } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { formatAge } from '../render/text.ts';
import { type Limits, type Output, runBounded } from './bounded-program.ts';
import { readMetrics } from './metrics-port.ts';
import { listSysctls } from './sysctls.ts';

export type BundleSource = {
  readonly file: string;
  /** The command or path that yields the same content, shown in the bundle's manifest.txt. */
  readonly origin: string;
  readonly limits: Limits;
  /** Collects the file's content. Rejects with an error that says why it is unavailable. */
  readonly read: (context: SourceContext, limits: Limits) => Promise<Output>;
};

export type SourceContext = {
  readonly env: CliIo['env'];
  /** Runs an lbctl command in this process, with the same control socket. */
  readonly lbctl: (args: readonly string[], io: CliIo) => Promise<number>;
  /** The configuration file from `--config`, or the default one. */
  readonly fallbackConfig: string;
  /** The `--config` file if given, or else the running daemon's file, or else the default one. */
  readonly configFile: Promise<string>;
  /** The running configuration, or the error if the daemon does not respond. */
  readonly runningConfig: Promise<ConfigListing | LbdError>;
  readonly sinceMs: number;
  /** When the bundle was started, in milliseconds since the Unix epoch. */
  readonly now: number;
};

const MIB = 1 << 20;
const LIMITS: Limits = { timeoutMs: 5_000, maxBytes: 4 * MIB };
/** The time and size limits for large outputs: the status of 10,000 Services has about 5 MB. */
const JSON_LIMITS: Limits = { timeoutMs: 5_000, maxBytes: 16 * MIB };
const JOURNAL_LIMITS: Limits = { timeoutMs: 6_000, maxBytes: 20_000_000 };

/** The limits for `lbctl doctor` in a support bundle. The timeout is slightly longer than doctor takes when all its probes time out. */
const DOCTOR_LIMITS: Limits = { timeoutMs: 8_000, maxBytes: 4 * MIB };

/** The limits for `lbctl events` in a support bundle. The timeout leaves time to read the journal after a 5 s wait for the daemon. */
const EVENTS_LIMITS: Limits = { timeoutMs: 8_000, maxBytes: 16 * MIB };

/** The bundle files that come from the daemon. Fetched one at a time, because with thousands of Services each request blocks it briefly. */
export const DAEMON_SOURCES: readonly BundleSource[] = [
  fromDaemon('status.txt', ['status', '--verbose'], JSON_LIMITS),
  fromDaemon('status.json', ['status', '--json'], JSON_LIMITS),
  fromDaemon('members.txt', ['members']),
  fromDaemon('members.json', ['members', '--json'], JSON_LIMITS),
  fromDaemon('pools.txt', ['pools']),
  fromDaemon('bgp.json', ['bgp', '--json'], JSON_LIMITS),
  fromDaemon('config.toml', ['config', 'show']),
  {
    file: 'metrics.txt',
    origin: 'GET /metrics',
    limits: LIMITS,
    read: async (context, limits) => readMetrics(await runningConfigOf(context), limits),
  },
];

/** The bundle files that do not need a running daemon. They are collected concurrently. */
export const HOST_SOURCES: readonly BundleSource[] = [
  {
    file: 'doctor.txt',
    origin: 'lbctl doctor',
    limits: DOCTOR_LIMITS,
    read: async (context) => ({
      text: await outputOf(context, ['doctor', '--config', context.fallbackConfig]),
    }),
  },
  fromCommand('events.txt', ['events'], EVENTS_LIMITS),
  fromCommand('events.json', ['events', '--json'], EVENTS_LIMITS),
  {
    file: 'config-on-disk.toml',
    origin: 'lbctl config show --file',
    limits: LIMITS,
    read: async (context) => {
      const { out, err } = await runCommand(context, ['config', 'show', '--file', await context.configFile]);
      // Put the file's errors and warnings first, as TOML comments.
      return { text: `${err.replaceAll(/^(?=.)/gm, '# ')}${out}` };
    },
  },
  { file: 'journal.txt', origin: 'journalctl --unit lbd', limits: JOURNAL_LIMITS, read: readJournal },
  fromProgram('unit.txt', 'systemctl', [
    'show',
    'lbd.service',
    'lbd-cleanup.service',
    'lbd-ebpf.socket',
    'lbd-ebpf@*.service',
    'lbd.slice',
    // List the properties explicitly, because the full set includes the unit's environment.
    `--property=${[
      ...['Id', 'LoadState', 'ActiveState', 'SubState', 'Result', 'UnitFileState', 'FragmentPath'],
      ...['DropInPaths', 'NeedDaemonReload', 'NRestarts', 'MainPID', 'ExecMainCode', 'ExecMainStatus'],
      ...['ExecMainStartTimestamp', 'ExecMainExitTimestamp', 'ActiveEnterTimestamp', 'StateChangeTimestamp'],
      ...['MemoryCurrent', 'CPUUsageNSec', 'TasksCurrent', 'ControlGroup', 'CPUWeight', 'IOWeight'],
    ].join()}`,
  ]),
  { file: 'versions.txt', origin: 'lbctl version, and the system', limits: LIMITS, read: readVersions },
  fromProgram('links.txt', 'ip', ['-details', '-statistics', 'link', 'show']),
  fromProgram('addresses.txt', 'ip', ['-details', 'address', 'show']),
  fromProgram('routes-v4.txt', 'ip', ['-4', '-details', 'route', 'show', 'table', 'all']),
  fromProgram('routes-v6.txt', 'ip', ['-6', '-details', 'route', 'show', 'table', 'all']),
  fromProgram('rules-v4.txt', 'ip', ['-4', 'rule', 'show']),
  fromProgram('rules-v6.txt', 'ip', ['-6', 'rule', 'show']),
  fromProgram('neighbours.txt', 'ip', ['-statistics', 'neighbour', 'show']),
  {
    file: 'sysctls.txt',
    origin: '/proc/sys/net',
    limits: LIMITS,
    read: async () => ({ text: listSysctls() }),
  },
];

/** Defines a bundle file that holds an lbctl command's output. The command runs even when the daemon is down. */
function fromCommand(file: string, args: readonly string[], limits: Limits): BundleSource {
  const read: BundleSource['read'] = async (context) => ({ text: await outputOf(context, args) });
  return { file, origin: `lbctl ${args.join(' ')}`, limits, read };
}

function fromDaemon(file: string, args: readonly string[], limits = LIMITS): BundleSource {
  const source = fromCommand(file, args, limits);
  return {
    ...source,
    read: async (context, limits) => {
      // Fail early if the daemon is unresponsive, instead of waiting for each command's timeout.
      await runningConfigOf(context);
      return source.read(context, limits);
    },
  };
}

async function runningConfigOf(context: SourceContext): Promise<ConfigListing> {
  const runningConfig = await context.runningConfig;
  if (runningConfig instanceof LbdError) throw runningConfig;
  return runningConfig;
}

function fromProgram(file: string, program: string, args: readonly string[]): BundleSource {
  return {
    file,
    origin: [program, ...args.filter((word) => !word.startsWith('--property'))].join(' '),
    limits: LIMITS,
    read: ({ env }, limits) => runBounded(program, args, limits, env),
  };
}

type CommandOutput = { readonly out: string; readonly err: string; readonly status: number };

async function runCommand({ lbctl, env }: SourceContext, args: readonly string[]): Promise<CommandOutput> {
  const printed = { out: '', err: '' };
  const io: CliIo = {
    out: (text) => {
      printed.out += text;
    },
    err: (text) => {
      printed.err += text;
    },
    env,
    colour: false,
    isConcurrent: true,
  };
  const status = await lbctl(args, io);
  return { ...printed, status };
}

/** Resolves with an lbctl command's output. Rejects with its error message if it fails without output. */
async function outputOf(context: SourceContext, args: readonly string[]): Promise<string> {
  const { out, err, status } = await runCommand(context, args);
  if (out !== '' || status === 0) return out;
  throw new LbdError('bundle.command', err.trim().replace(/^lbctl: /, '') || `exited with status ${status}`);
}

/** Reads the journal newest first, so that truncation loses the oldest entries, then restores the order. */
async function readJournal({ env, sinceMs, now }: SourceContext, limits: Limits): Promise<Output> {
  const since = `--since=@${Math.floor((now - sinceMs) / 1_000)}`;
  const units = [
    '--unit=lbd.service',
    '--unit=lbd-cleanup.service',
    '--unit=lbd-ebpf.socket',
    '--unit=lbd-ebpf@*.service',
  ];
  const formatArgs = ['--reverse', '--utc', '--output=short-iso-precise', '--no-pager', '--quiet'];
  const { text, truncation } = await runBounded('journalctl', [...units, since, ...formatArgs], limits, env);
  if (text.trim() === '') {
    const message =
      'no journal entries for lbd; only root and the groups adm and systemd-journal can read them';
    throw new LbdError('bundle.no-journal', message);
  }
  // Split the output into journal entries. The continuation lines of an entry are indented.
  const entries = text.replace(/\n$/, '').split(/\n(?=\S)/);
  if (truncation !== undefined && entries.length > 1) entries.pop();
  return { text: `${entries.reverse().join('\n')}\n`, truncation };
}

async function readVersions(context: SourceContext): Promise<Output> {
  const text = await outputOf(context, ['version']);
  const system = /^PRETTY_NAME="?([^"\n]*)/m.exec(readFileSync('/etc/os-release', 'utf8'))?.[1];
  const mib = (bytes: number): string => `${Math.round(bytes / MIB)} MiB`;
  const lines = [
    `system  ${system ?? 'unknown'}, Linux ${release()}, ${arch()}`,
    `up      ${formatAge(uptime() * 1_000)}`,
    `load    ${loadavg()
      .map((load) => load.toFixed(2))
      .join(' ')} on ${availableParallelism()} CPUs`,
    `memory  ${mib(freemem())} free of ${mib(totalmem())}`,
    `clock   ${new Date(context.now).toISOString()}`,
  ];
  return { text: `${text}${lines.join('\n')}\n` };
}
