import { closeSync, fstatSync } from 'node:fs';
import { Socket } from 'node:net';
import { release } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { loadConfig } from '../../../config/io/load.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { collectGarbage, returnFreeMemory } from '../../../sys/collect-garbage.ts';
import { receiveDescriptors } from '../../../sys/sockets/descriptor-shelf.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import { tuneV8 } from '../../../sys/tune-v8.ts';
import { requestSchema } from '../protocol.ts';
import { queryAgent } from './cilium-agent.ts';
import { Helper } from './helper.ts';
import { readJsonLines } from './json-lines.ts';

const STDIN = 0;
const AGENT_POLL_MS = 3_000;
/** How long the first report waits for the agent. */
const FIRST_POLL_MS = 1_000;
/** By then, the memory that the start needed is garbage. */
const STARTED_AFTER_MS = 4_000;
/** How a connection ends if the daemon exits during a request. */
const DISCONNECTED: ReadonlySet<unknown> = new Set(['ECONNRESET', 'EPIPE']);

/** `lbd ebpf-helper`: serves the daemon on standard input until it disconnects. Throws `LbdError` if a request is invalid or fails. */
export async function runHelper(configFile: string): Promise<void> {
  process.title = 'lbd-ebpf';
  tuneV8();
  const shelf = fstatSync(STDIN).isSocket() ? receiveDescriptors(STDIN, 1)?.fds[0] : undefined;
  if (shelf === undefined)
    throw new LbdError(
      'ebpf.no-daemon',
      'expected a connection from lbd on standard input; lbd-ebpf.socket starts this command',
    );
  const helper = new Helper({
    shelf,
    readEnabled: () => readEnabled(configFile),
    queryAgent,
    kernelRelease: release(),
    nowS: () => Math.ceil(bootTimeMs() / 1000),
  });
  const poll = async () => {
    await helper.pollAgent();
    setTimeout(poll, AGENT_POLL_MS).unref();
  };
  await Promise.race([poll(), sleep(FIRST_POLL_MS, undefined, { ref: false })]);
  setTimeout(collectGarbage, STARTED_AFTER_MS).unref();
  setTimeout(returnFreeMemory, 2 * STARTED_AFTER_MS).unref();
  const daemon = new Socket({ fd: STDIN, allowHalfOpen: true });
  const schema = requestSchema();
  try {
    for await (const line of readJsonLines(daemon))
      daemon.write(`${JSON.stringify(await runInSlices(helper.handle(schema.parse(line))))}\n`);
  } catch (cause) {
    if (!DISCONNECTED.has((cause as NodeJS.ErrnoException).code))
      throw new LbdError('ebpf.request-failed', `cannot serve lbd's request: ${errorText(cause)}`);
  } finally {
    helper.close();
    closeSync(shelf);
  }
}

function readEnabled(configFile: string): Result<true | 'auto', string> {
  const loaded = loadConfig(configFile);
  if (!loaded.ok) {
    // Name only the file: a problem's text may quote what the daemon must not read.
    const file = loaded.error.find(({ severity }) => severity === 'error')?.file ?? configFile;
    return fail(`the helper cannot load ${file}, which must be valid and readable by the group lbd`);
  }
  const { enabled } = loaded.value.config.ebpf;
  return enabled === false ? fail(`${configFile} has [ebpf] enabled = false, or no [gossip]`) : ok(enabled);
}
