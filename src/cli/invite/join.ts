import { setTimeout as sleep } from 'node:timers/promises';
import { DEFAULT_CONFIG_FILE, DEFAULT_INVITE_PORT } from '../../config/defaults.ts';
import { parseSeed } from '../../config/seed.ts';
import type { Config } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { fetchMembers } from '../control-client.ts';
import { printable } from '../render/text.ts';
import { readPresent } from '../setup/configuration.ts';
import { checkStep, findService, requireRoot } from '../setup/service.ts';
import { runSteps } from '../setup/steps.ts';
import { readCode } from './code.ts';
import { acceptInvitation, TEXT_BYTES_MAX } from './exchange.ts';
import { readHandover } from './handover.ts';
import { receive } from './receive.ts';

const STANDARD_INPUT = '-';
const TRIES = 5;
const CODE_LINE_BYTES_MAX = 1 << 10;
const MEET_WITHIN_MS = 5_000;
const POLL_EVERY_MS = 100;
const NEXT = 'run "lbctl setup" to continue';

/** Implements `lbctl setup --join`: receives the files from `lbctl invite` and starts lbd. Never overwrites an existing configuration. */
export async function join(target: string, io: CliIo): Promise<number> {
  requireRoot();
  const present = readPresent(DEFAULT_CONFIG_FILE, io);
  if (present === undefined) return EXIT_FAILURE;
  const ownName = present.config.host.name;
  const take = (text: string) => receive(readHandover(text), present.config, io);
  const isChanged = await (target === STANDARD_INPUT
    ? take(await readPiped(io))
    : askHost(target, ownName, take, io));
  const joined = readPresent(DEFAULT_CONFIG_FILE, io, NEXT);
  if (joined === undefined) return EXIT_FAILURE;
  const service = await findService(joined, isChanged);
  if (!(await runSteps([checkStep(io, NEXT), ...service.steps], io))) return EXIT_FAILURE;
  io.out(`${printable(await meetOthers(joined.config))}\n`);
  return EXIT_OK;
}

/** Prompts for the code until the inviting host accepts it, then applies the payload. */
async function askHost(
  target: string,
  ownName: string,
  take: (text: string) => Promise<boolean>,
  io: CliIo,
): Promise<boolean> {
  const seed = parseSeed(target.trim(), DEFAULT_INVITE_PORT);
  if (seed === undefined) {
    const message = `--join: expected the host where "lbctl invite" runs, such as 10.0.0.11, got ${JSON.stringify(target)}`;
    throw new LbdError('cli.bad-option', message);
  }
  for (let tries = 1; ; tries++) {
    const typed = io.prompt === undefined ? await readInput(CODE_LINE_BYTES_MAX) : await io.prompt('Code: ');
    if (typed === undefined)
      throw new LbdError('invite.no-code', 'expected a code, got none; nothing was changed');
    const isLast = io.prompt === undefined || tries === TRIES;
    const code = readCode(typed);
    try {
      if (code !== undefined) return await acceptInvitation({ ...seed, code, ownName }, take);
      throw new LbdError('invite.wrong-code', 'expected the 16 letters and digits that "lbctl invite" shows');
    } catch (thrown) {
      if (isLast || !(thrown instanceof LbdError) || thrown.code !== 'invite.wrong-code') throw thrown;
      io.out(`  ${printable(thrown.message)}\n`);
    }
  }
}

async function readPiped(io: CliIo): Promise<string> {
  if (io.prompt === undefined) return readInput(TEXT_BYTES_MAX);
  const remedy = 'ssh HOST lbctl invite --print | lbctl setup --join -';
  throw new LbdError(
    'invite.terminal',
    `--join -: expected the output of "lbctl invite --print", got a terminal; ${remedy}`,
  );
}

/** Reads the first line of standard input, without waiting for it to close. */
async function readInput(bytesMax: number): Promise<string> {
  const parts: Buffer[] = [];
  let length = 0;
  for await (const part of process.stdin as AsyncIterable<Buffer>) {
    parts.push(part);
    length += part.length;
    if (length > bytesMax) {
      const message = `expected at most ${bytesMax} bytes on standard input, got more`;
      throw new LbdError('invite.too-large', message);
    }
    if (part.includes('\n')) break;
  }
  return Buffer.concat(parts).toString();
}

/** Polls until another gossip member is alive. A blocked gossip port is the most common setup mistake. */
async function meetOthers({ control, gossip }: Config): Promise<string> {
  const deadline = performance.now() + MEET_WITHIN_MS;
  for (;;) {
    const { members } = (await fetchMembers(control.socket)).election;
    const others = members.filter(({ isSelf, state }) => !isSelf && state === 'alive');
    if (others.length > 0) return `this host has joined ${others.map(({ name }) => name).join(', ')}`;
    if (performance.now() > deadline)
      return `no other host is reachable yet: check that UDP and TCP port ${gossip?.port} is open between the hosts, then see "lbctl members"`;
    await sleep(POLL_EVERY_MS);
  }
}
