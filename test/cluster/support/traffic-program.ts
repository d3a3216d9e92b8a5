import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { sleep, TIMEOUT_MS } from '../../support/wait.ts';
import type { Connection, Report } from './traffic.ts';

/**
 * The client of traffic.ts: `node traffic-program.ts HELD VIP...`. It opens new connections at a steady rate, to the VIPs in turn, and
 * holds HELD others open to each. A line with a time on its input ends it, with a report that leaves out earlier new connections.
 */

const NEW_EVERY_MS = 50;
const HELD_REQUEST_EVERY_MS = 250;
/** After the action under test, so that its last effects are seen, too. */
const LAST_CONNECTIONS = 40;

const [heldCount, ...vips] = process.argv.slice(2);
let isEnding = false;

/** Sends a request. Resolves with the line in which the pod names its node and the client. */
function ask(socket: Socket): Promise<string> {
  return new Promise((resolve, reject) => {
    let text = '';
    socket.removeAllListeners('data').removeAllListeners('close');
    socket.on('close', () => reject(socket.errored ?? new Error('closed by the server')));
    socket.on('data', (chunk) => {
      text += chunk;
      const answer = /^node=.*(?=\n)/m.exec(text)?.[0];
      if (answer !== undefined) resolve(answer);
    });
    if (socket.destroyed) reject(socket.errored ?? new Error('closed by the server'));
    else socket.write('GET / HTTP/1.1\r\nHost: test\r\n\r\n');
  });
}

/** Opens a connection and asks once. If `more` is given, the connection is closed only when that resolves. */
async function open(turn: number, more?: (socket: Socket) => Promise<void>): Promise<Connection> {
  const vip = vips[turn % vips.length] ?? '';
  const startedMs = labTimeMs();
  const socket = connect({ host: vip, port: 80, timeout: TIMEOUT_MS });
  socket.on('timeout', () => socket.destroy(new Error('timed out'))).on('error', () => {});
  let answered = {};
  try {
    const [, node, client] = /^node=(\S+) client=(\S+)$/.exec(await ask(socket)) ?? [];
    answered = { node, client, answeredAfterMs: labTimeMs() - startedMs };
    await more?.(socket);
    return { vip, startedMs, ...answered };
  } catch (error) {
    return { vip, startedMs, ...answered, error: String(error) };
  } finally {
    socket.destroy();
  }
}

async function hold(socket: Socket): Promise<void> {
  console.log('holding');
  while (!isEnding) {
    await sleep(HELD_REQUEST_EVERY_MS);
    await ask(socket);
  }
  await ask(socket);
}

const held = Array.from({ length: Number(heldCount) * vips.length }, (_, turn) => open(turn, hold));
const opened: { readonly atMs: number; readonly result: Promise<Connection> }[] = [];
const timer = setInterval(
  () => opened.push({ atMs: labTimeMs(), result: open(opened.length) }),
  NEW_EVERY_MS,
);
console.log('started');

const [sinceMs] = await once(createInterface(process.stdin), 'line');
for (const enough = opened.length + LAST_CONNECTIONS; opened.length < enough; ) await sleep(NEW_EVERY_MS);
clearInterval(timer);
const judged = opened.filter(({ atMs }) => atMs >= Number(sinceMs));
const results = await Promise.all(judged.map(({ result }) => result));
isEnding = true;
const report: Report = { opened: results, held: await Promise.all(held) };
process.stdout.write(`${JSON.stringify(report)}\n`, () => process.exit());
