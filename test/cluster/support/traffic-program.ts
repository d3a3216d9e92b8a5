import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { sleep, TIMEOUT_MS } from '../../support/wait.ts';
import type { Connection, Report } from './traffic.ts';

/**
 * The client of traffic.ts: `node traffic-program.ts VIP...`. It opens new connections at a steady rate, to the VIPs in turn. The input
 * line `hold N` opens N long ones to each. A line with a time ends it, with a report that leaves out earlier new connections.
 */

const NEW_EVERY_MS = 50;
const HELD_REQUEST_EVERY_MS = 250;
/** After the action under test, so that its last effects are seen, too. */
const LAST_CONNECTIONS = 40;

const vips = process.argv.slice(2);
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

/** Opens a connection and asks once. With `onHeld`, it keeps asking until the program ends. */
async function open(turn: number, onHeld?: (name: string) => void): Promise<Connection> {
  const vip = vips[turn % vips.length] ?? '';
  const startedMs = labTimeMs();
  const socket = connect({ host: vip, port: 80, timeout: TIMEOUT_MS });
  socket.on('timeout', () => socket.destroy(new Error('timed out'))).on('error', () => {});
  let answered = {};
  try {
    const [, node, client] = /^node=(\S+) client=(\S+)$/.exec(await ask(socket)) ?? [];
    answered = { node, client, answeredAfterMs: labTimeMs() - startedMs };
    onHeld?.(`${vip} ${socket.localPort}`);
    for (let isLast = onHeld === undefined; !isLast;) {
      answered = { ...answered, port: socket.localPort, lastAnswerMs: labTimeMs() };
      isLast = isEnding;
      if (!isLast) await sleep(HELD_REQUEST_EVERY_MS);
      await ask(socket);
    }
    return { vip, startedMs, ...answered };
  } catch (error) {
    return { vip, startedMs, ...answered, error: String(error) };
  } finally {
    socket.destroy();
  }
}

/** Resolves at the first answer, or with undefined if there is none. */
function hold(turn: number): Promise<string | undefined> {
  return new Promise((resolve) => held.push(open(turn, resolve).finally(() => resolve(undefined))));
}

const held: Promise<Connection>[] = [];
const opened: { readonly atMs: number; readonly result: Promise<Connection> }[] = [];
const timer = setInterval(
  () => opened.push({ atMs: labTimeMs(), result: open(opened.length) }),
  NEW_EVERY_MS,
);
console.log('started');

let sinceMs = 0;
for await (const line of createInterface(process.stdin)) {
  const [word, count] = line.split(' ');
  if (word !== 'hold') {
    sinceMs = Number(word);
    break;
  }
  const names = await Promise.all(
    Array.from({ length: Number(count) * vips.length }, (_, turn) => hold(turn)),
  );
  console.log(`${line},${names.filter((name) => name !== undefined).join()}`);
}
for (const enough = opened.length + LAST_CONNECTIONS; opened.length < enough;) await sleep(NEW_EVERY_MS);
clearInterval(timer);
const judged = opened.filter(({ atMs }) => atMs >= sinceMs);
const results = await Promise.all(judged.map(({ result }) => result));
isEnding = true;
const report: Report = { opened: results, held: await Promise.all(held) };
process.stdout.write(`${JSON.stringify(report)}\n`, () => process.exit());
