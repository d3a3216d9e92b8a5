import { createSocket } from 'node:dgram';
import { connect, isIPv6 } from 'node:net';
import { labTimeMs } from '../lab/lab-time.ts';
import { type Attempt, EVERY_MS, GIVE_UP_MS, type Load, type Target } from './new-connections.ts';

/** The client of new-connections.ts: `node new-connections-program.ts LOAD`, with the `Load` as JSON. It prints each `Attempt` as a line. */

const REQUEST = 'GET / HTTP/1.0\r\n\r\n';
/** Below the kernel's ephemeral ports. They are used in turn, so that no connection meets the conntrack entry of a recent one. */
const PORTS = { first: 2_000, count: 30_000 };

type Source = { readonly port: number; readonly address: string | undefined };

const { targets, sources = [], idle = 0 }: Load = JSON.parse(process.argv[2] ?? '');
let opened = 0;

function nextSource({ ip }: Target, round: number): Source {
  const addresses = sources.filter((address) => isIPv6(address) === isIPv6(ip));
  return { port: PORTS.first + (opened++ % PORTS.count), address: addresses[round % addresses.length] };
}

function askByTcp({ ip, port }: Target, source: Source, end: (answer?: string) => void): () => void {
  const socket = connect({ host: ip, port, localPort: source.port, localAddress: source.address });
  socket.on('data', (data) => end(String(data)));
  socket.on('error', () => {}).on('close', () => end());
  socket.write(REQUEST);
  return () => socket.destroy();
}

function askByUdp({ ip, port }: Target, source: Source, end: (answer?: string) => void): () => void {
  const socket = createSocket(isIPv6(ip) ? 'udp6' : 'udp4', (data) => end(String(data)));
  socket.on('error', () => end());
  socket.bind(source.port, source.address, () => socket.send(REQUEST, port, ip, () => {}));
  return () => socket.close();
}

async function attempt(target: Target, index: number, round: number): Promise<void> {
  const startedMs = labTimeMs();
  const { promise, resolve } = Promise.withResolvers<string | undefined>();
  const close = (target.protocol === 'TCP' ? askByTcp : askByUdp)(target, nextSource(target, round), resolve);
  const timer = setTimeout(resolve, GIVE_UP_MS, undefined);
  const answer = await promise;
  clearTimeout(timer);
  close();
  const result: Attempt = { target: index, startedMs, node: answer && /^node=(\S+)/m.exec(answer)?.[1] };
  console.log(JSON.stringify(result));
}

for (const { ip, port, protocol } of targets)
  for (let count = 0; protocol === 'TCP' && count < idle; count++) connect(port, ip).on('error', () => {});

let rounds = 0;
setInterval(() => {
  rounds += 1;
  for (const [index, target] of targets.entries()) void attempt(target, index, rounds);
}, EVERY_MS);
