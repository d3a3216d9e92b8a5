import { createSocket } from 'node:dgram';
import { connect, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { labTimeMs } from '../lab/lab-time.ts';
import { FLOWS_PER_POD, type Flow, POD_SLOTS, PODS, ROUND_MS, type Snapshot } from './traffic.ts';

/**
 * The client of traffic.ts: `node traffic-program.ts VIP...`. It answers each line of its input with that line and a `Snapshot`. After the
 * line `open`, it also holds TCP connections and UDP flows.
 */

const REQUEST_EVERY_MS = 200;
/** A typical client has given up on a new connection by then. */
const GIVE_UP_MS = 3_500;
/** Below the kernel's ephemeral ports. Established connections have the same ports in every run. */
const PORTS = { established: 2_000, firstNew: 4_000, lastNew: 32_000 };

type Mutable<T> = { -readonly [Key in keyof T]: T[Key] };

const vips = process.argv.slice(2);
const flows: Mutable<Flow>[] = [];
const failures: Snapshot['failures'][number][] = [];
const pending = new Set<{ readonly startedMs: number }>();
let cleanRound: Snapshot['cleanRound'];
let nextPort = PORTS.firstNew;

/** A pod answers each request with a line: its node, and the client's address and port as it sees them. */
function onReply(socket: Socket, listener: (reply: string) => void): void {
  createInterface({ input: socket })
    .on('line', listener)
    .on('error', () => {});
}

function hold(vip: string, protocol: Flow['protocol'], localPort: number): void {
  const flow: Mutable<Flow> = { vip, protocol, pod: undefined, heardAtMs: 0, isReset: false };
  flows.push(flow);
  let session: string | undefined;
  const heard = (reply: string): void => {
    session ??= reply;
    flow.pod ??= reply.split(' ')[0];
    flow.isReset ||= reply !== session;
    flow.heardAtMs = labTimeMs();
  };
  if (protocol === 'udp') {
    const socket = createSocket('udp4', (reply) => heard(String(reply))).bind(localPort);
    setInterval(() => socket.send('?', 80, vip, () => {}), REQUEST_EVERY_MS);
    return;
  }
  const socket = connect({ host: vip, port: 80, localPort, noDelay: true });
  socket.on('close', () => {
    flow.isReset = true;
  });
  socket.write('?');
  onReply(socket, (reply) => {
    heard(reply);
    setTimeout(() => socket.write('?', () => {}), REQUEST_EVERY_MS);
  });
}

function holdAll(): void {
  let port = PORTS.established;
  for (const vip of vips)
    for (let count = 0; count < FLOWS_PER_POD; count++, port += POD_SLOTS)
      for (let slot = 0; slot < PODS; slot++)
        for (const protocol of ['tcp', 'udp'] as const) hold(vip, protocol, port + slot);
}

/** Resolves with the node of the pod that answered, or with undefined. */
function ask(vip: string, localPort: number): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>();
  const socket = connect({ host: vip, port: 80, localPort });
  const timer = setTimeout(() => socket.destroy(), GIVE_UP_MS);
  socket.on('close', () => {
    clearTimeout(timer);
    resolve(undefined);
  });
  socket.write('?');
  onReply(socket, (reply) => {
    resolve(reply.split(' ')[0]);
    socket.resetAndDestroy();
  });
  return promise;
}

/** Opens one new connection for each VIP and pod. */
async function round(): Promise<void> {
  const started = { startedMs: labTimeMs() };
  pending.add(started);
  const answers = await Promise.all(
    vips.map(async (vip) => {
      const port = nextPort;
      nextPort = port >= PORTS.lastNew ? PORTS.firstNew : port + POD_SLOTS;
      const pods = await Promise.all(Array.from({ length: PODS }, (_, slot) => ask(vip, port + slot)));
      for (const pod of pods) if (pod === undefined) failures.push({ vip, ...started });
      return [vip, pods] as const;
    }),
  );
  pending.delete(started);
  const isClean = answers.every(([, pods]) => !pods.includes(undefined));
  if (isClean) cleanRound = { ...started, pods: Object.fromEntries(answers) };
}

setInterval(round, ROUND_MS);
for await (const line of createInterface({ input: process.stdin })) {
  if (line === 'open') holdAll();
  const atMs = labTimeMs();
  const [oldest] = pending;
  const snapshot: Snapshot = { atMs, flows, failures, cleanRound, decidedUntilMs: oldest?.startedMs ?? atMs };
  process.stdout.write(`${line} ${JSON.stringify(snapshot)}\n`);
}
