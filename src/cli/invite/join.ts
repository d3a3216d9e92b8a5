import { setTimeout as sleep } from 'node:timers/promises';
import { DEFAULT_CONFIG_FILE, DEFAULT_INVITE_PORT } from '../../config/defaults.ts';
import { parseSeed } from '../../config/seed.ts';
import type { Config } from '../../config/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { fetchMembers } from '../control-client.ts';
import { printable } from '../render/text.ts';
import { readConfig } from '../setup/configuration.ts';
import { checkStep, planService, requireRoot, requireUnit } from '../setup/service.ts';
import { readHostView } from '../setup/setup.ts';
import { runSteps } from '../setup/steps.ts';
import { planWorkarounds, type WorkaroundOptions } from '../setup/workarounds.ts';
import { parseCode } from './code.ts';
import { acceptInvitation, MAX_PAYLOAD_BYTES } from './exchange.ts';
import { parseJoinBundle } from './join-bundle.ts';
import { installBundle } from './receive.ts';

const STANDARD_INPUT = '-';
const MAX_CODE_ATTEMPTS = 5;
const MAX_CODE_LINE_BYTES = 1 << 10;
const MEMBER_WAIT_MS = 5_000;
const MEMBER_POLL_MS = 100;
const CONTINUE_HINT = 'run "lbctl setup" to continue';

/** Implements `lbctl setup --join`: receives the files from `lbctl invite` and starts lbd. Never overwrites an existing configuration. */
export async function join(target: string, options: WorkaroundOptions, io: CliIo): Promise<number> {
  await requireUnit(io);
  requireRoot();
  const existing = readConfig(DEFAULT_CONFIG_FILE, io);
  if (existing === undefined) return EXIT_FAILURE;
  const ownName = existing.config.host.name;
  const apply = (text: string) => installBundle(parseJoinBundle(text), existing.config, io);
  const isChanged = await (target === STANDARD_INPUT
    ? apply(await readPiped(io))
    : joinOverNetwork(target, ownName, apply, io));
  const joinedConfig = readConfig(DEFAULT_CONFIG_FILE, io, CONTINUE_HINT);
  if (joinedConfig === undefined) return EXIT_FAILURE;
  const service = await planService(joinedConfig, isChanged);
  const { config } = joinedConfig;
  const workarounds = await planWorkarounds({ config, host: await readHostView(config) }, options, io);
  const steps = [...workarounds, checkStep(io, CONTINUE_HINT, false, { asStart: true }), ...service.steps];
  if (!(await runSteps(steps, io))) return EXIT_FAILURE;
  io.out(`${printable(await waitForMembers(config))}\n`);
  return EXIT_OK;
}

/** Prompts for the invitation code until the inviting host accepts it, then passes the received files to `apply`. */
async function joinOverNetwork(
  target: string,
  ownName: string,
  apply: (text: string) => Promise<boolean>,
  io: CliIo,
): Promise<boolean> {
  const inviter = parseSeed(target.trim(), DEFAULT_INVITE_PORT);
  if (inviter === undefined) {
    const message = `--join: expected the host where "lbctl invite" runs, such as 10.0.0.11, got ${JSON.stringify(target)}`;
    throw new LbdError('cli.bad-option', message);
  }
  for (let attempt = 1; ; attempt++) {
    const typedCode =
      io.prompt === undefined ? await readFirstLine(MAX_CODE_LINE_BYTES) : await io.prompt('Code: ');
    if (typedCode === undefined)
      throw new LbdError('invite.no-code', 'expected a code, got none; nothing was changed');
    const isLastAttempt = io.prompt === undefined || attempt === MAX_CODE_ATTEMPTS;
    const code = parseCode(typedCode);
    try {
      if (code !== undefined) return await acceptInvitation({ ...inviter, code, ownName }, apply);
      throw new LbdError('invite.wrong-code', 'expected the 16 letters and digits that "lbctl invite" shows');
    } catch (thrown) {
      if (isLastAttempt || !(thrown instanceof LbdError) || thrown.code !== 'invite.wrong-code') throw thrown;
      io.out(`  ${printable(thrown.message)}\n`);
    }
  }
}

async function readPiped(io: CliIo): Promise<string> {
  if (io.prompt === undefined) return readFirstLine(MAX_PAYLOAD_BYTES);
  const remedy = 'ssh HOST lbctl invite --print | lbctl setup --join -';
  const message = `--join -: expected the output of "lbctl invite --print", got a terminal; ${remedy}`;
  throw new LbdError('invite.terminal', message);
}

/** Reads the first line of standard input, without waiting for it to close. */
async function readFirstLine(maxBytes: number): Promise<string> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    chunks.push(chunk);
    length += chunk.length;
    if (length > maxBytes) {
      const message = `expected at most ${maxBytes} bytes on standard input, got more`;
      throw new LbdError('invite.too-large', message);
    }
    if (chunk.includes('\n')) break;
  }
  return Buffer.concat(chunks).toString();
}

/** Waits up to 5 s for another gossip member, and returns a message. A blocked gossip port is the most common setup mistake. */
async function waitForMembers({ control, gossip }: Config): Promise<string> {
  const deadline = performance.now() + MEMBER_WAIT_MS;
  for (;;) {
    const { members } = (await fetchMembers(control.socket)).election;
    const others = members.filter(({ isSelf, state }) => !isSelf && state === 'alive');
    if (others.length > 0)
      return `this host has joined ${others.map(({ name }) => name).join(', ')}; run "lbctl status" to see the VIPs and their hosts`;
    if (performance.now() > deadline)
      return `no other host is reachable yet: check that UDP and TCP port ${gossip?.port} is open between the hosts, then see "lbctl members"`;
    await sleep(MEMBER_POLL_MS);
  }
}
