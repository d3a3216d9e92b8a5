import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync, readdirSync } from 'node:fs';
import { after } from 'node:test';
import type { IfIndex } from '../../src/iface/types.ts';
import { TIMEOUT_MS } from '../support/wait.ts';

const MARK = 'LBD_TEST_OWN_NAMESPACE';
const ADDS_IPV6 = /\baddr(?:ess)? (?:add|replace) (?<address>[\da-f]*:[\da-f:]*).* dev (?<link>\S+)/;

/** The reason why the tests of this file cannot run here, or false. */
export const SKIP: string | false =
  process.getuid?.() === 0 ? false : 'needs root, or a user namespace as in make test';

/**
 * Restarts this process, which must run only one test file, in its own network and mount namespace. The namespaces end
 * with the process, so nothing is left behind, even when a test crashes.
 */
export function enterOwnNamespace(file: string, unshareOptions: readonly string[] = []): void {
  if (SKIP !== false || process.env[MARK] === file) return;
  const command = [
    'unshare',
    ...unshareOptions,
    '--net',
    '--mount',
    process.execPath,
    ...process.execArgv,
    file,
  ];
  process.execve?.('/usr/bin/env', ['env', ...command], { ...process.env, [MARK]: file });
}

/** Runs a program and returns what it prints; throws with its error output when it fails. */
export function run(program: string, ...args: readonly string[]): string {
  return execFileSync(program, args, { encoding: 'utf8', stdio: ['pipe', 'pipe', 'pipe'] });
}

/**
 * The kernel finishes adding an IPv6 address in the background, also on `lo`. Until the address has its local route,
 * bind() fails with EADDRNOTAVAIL, or with `nodad`, packets to the address are lost.
 */
function waitForAddedAddress(line: string, runThere: typeof run): void {
  const { address, link } = ADDS_IPV6.exec(line)?.groups ?? {};
  if (address === undefined || link === undefined) return;
  const deadline = performance.now() + TIMEOUT_MS;
  const query = `-6 route show table all type local ${address} dev ${link}`.split(' ');
  while (runThere('ip', ...query) === '') {
    if (performance.now() > deadline) throw new Error(`${address} on ${link} did not become usable`);
    run('sleep', '0.01');
  }
}

function runIp(line: string, runThere: typeof run): string {
  const output = runThere('ip', ...line.split(' '));
  waitForAddedAddress(line, runThere);
  return output;
}

/** Runs `ip` with the arguments in one line. An address that it adds is usable when it returns. */
export function ip(line: string): string {
  return runIp(line, run);
}

/** The interface index of a link of this namespace. */
export function indexOf(name: string): IfIndex {
  const [link] = JSON.parse(ip(`-j link show dev ${name}`)) as readonly { ifindex: number }[];
  if (link === undefined) throw new Error(`no link ${name}`);
  return link.ifindex as IfIndex;
}

/** Runs `ip -batch` with these lines. */
export function ipBatch(lines: readonly string[]): void {
  execFileSync('ip', ['-batch', '-'], { input: `${lines.join('\n')}\n`, stdio: ['pipe', 'ignore', 'pipe'] });
  for (const line of lines) waitForAddedAddress(line, run);
}

/** Another host: a network namespace that exists until the tests of the file end. */
export type OtherHost = { readonly pid: number; ip(line: string): string; run(...command: string[]): string };

export async function startOtherHost(): Promise<OtherHost> {
  const child = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; exec sleep infinity'], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  after(() => child.kill());
  await once(child.stdout, 'data');
  const { pid } = child;
  if (pid === undefined) throw new Error('unshare did not start');
  const inside = (...command: string[]) => run('nsenter', '-t', String(pid), '-n', ...command);
  return { pid, ip: (line) => runIp(line, inside), run: inside };
}

/** Lets this process open only a few more files and sockets. */
export function limitDescriptors(): void {
  const open = readdirSync('/proc/self/fd').length;
  run('prlimit', '--pid', String(process.pid), `--nofile=${open + 32}`);
}

/** Takes all descriptors that this process may still open. */
export function takeDescriptors(): number[] {
  const taken: number[] = [];
  for (;;) {
    try {
      taken.push(openSync('/dev/null', 'r'));
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EMFILE') throw error;
      return taken;
    }
  }
}
