import { createServer, type Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { KEEPALIVE_MESSAGE, MessageStream } from '../../../src/bgp/messages.ts';
import { encodeOpen } from '../../../src/bgp/open.ts';
import type { Asn } from '../../../src/bgp/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { labTimeMs } from '../lab/lab-time.ts';

/**
 * Simulated routers for labs. They count the routes that they receive, and misbehave on request: `node bgp-router.ts
 * ROUTERS`, with the JSON of a list of `MadeUpRouter`. Each line on standard input is a number of routes; the program
 * reports once when the routers have exactly that many in total. Each line on standard output is a `RouterEvent`.
 */
export type MadeUpRouter = {
  readonly port: number;
  readonly asn: number;
  readonly routerId: string;
  readonly holdTimeS: number;
  readonly fault?: RouterFault;
};

/** What a router does once the session is up. */
export type RouterFault =
  /** Resets the connection at the End-of-RIB marker. */
  | 'resets'
  /** Sends a byte a second of one long UPDATE, and nothing else. */
  | 'drips'
  /** Sends a million routes. */
  | 'floods'
  /** Asks for all routes again, in as many messages as fit into one packet of 64 KiB. */
  | 'asks'
  /** Reads nothing more, but sends keepalives. */
  | 'never-reads';

export type RouterEvent = {
  readonly event: 'listening' | 'up' | 'down' | 'keepalive' | 'notification' | 'routes' | 'flooded';
  readonly port: number;
  /** On the clock of `labTimeMs()`. */
  readonly atMs: number;
  readonly from?: string | undefined;
  readonly routes?: number;
  /** The body of a NOTIFICATION, as hex. */
  readonly body?: string;
};

/** The body of an UPDATE that marks the end of the initial IPv4 routes (RFC 4724). */
const END_OF_RIB_BYTES = 4;
const FLOOD_ROUTES = 1_000_000;
const ROUTES_EACH_UPDATE = 800;

let routes = 0;
let changedAtMs = 0;
let awaited: number | undefined;

function say(event: RouterEvent): void {
  process.stdout.write(`${JSON.stringify(event)}\n`);
}

function tellOfRoutes(): void {
  if (routes !== awaited) return;
  awaited = undefined;
  say({ event: 'routes', port: 0, atMs: changedAtMs, routes });
}

function serve(router: MadeUpRouter, socket: Socket): void {
  const { port, holdTimeS, fault } = router;
  const from = socket.remoteAddress;
  const tell = (event: RouterEvent['event'], more: Partial<RouterEvent> = {}) =>
    say({ event, port, atMs: labTimeMs(), from, ...more });
  const stream = new MessageStream();
  let keepalives: NodeJS.Timeout | undefined;
  let ending: (() => void) | undefined;
  let isUp = false;
  let own = 0;
  socket.setNoDelay(true);
  socket.on('data', (bytes: Uint8Array) => {
    const before = own;
    stream.push(bytes, ({ type, body }) => {
      if (type === 'open') {
        socket.write(openOf(router));
        socket.write(KEEPALIVE_MESSAGE);
        keepalives = setInterval(() => socket.write(KEEPALIVE_MESSAGE), (holdTimeS * 1_000) / 3);
      } else if (type === 'update') {
        own += changeOf(body);
        if (fault === 'resets' && body.length === END_OF_RIB_BYTES) socket.resetAndDestroy();
      } else if (type === 'notification') tell('notification', { body: Buffer.from(body).toString('hex') });
      else if (type === 'keepalive' && isUp) tell('keepalive');
      else if (type === 'keepalive') {
        isUp = true;
        tell('up');
        if (fault === 'drips') clearInterval(keepalives);
        if (fault !== undefined && fault !== 'resets') ending = FAULTS[fault](socket, () => tell('flooded'));
      }
      return true;
    });
    if (own === before) return;
    routes += own - before;
    changedAtMs = labTimeMs();
    tellOfRoutes();
  });
  socket.on('error', () => {});
  socket.on('close', () => {
    clearInterval(keepalives);
    ending?.();
    routes -= own;
    tell('down', { routes: own });
  });
}

/** Each function starts a fault and returns a function that ends it, for when the connection closes. */
const FAULTS: Readonly<
  Record<Exclude<RouterFault, 'resets'>, (socket: Socket, onDone: () => void) => () => void>
> = {
  drips: (socket) => {
    const update = updateOf(0);
    let sent = 0;
    const timer = setInterval(() => socket.write(update.subarray(sent, ++sent)), 1_000);
    return () => clearInterval(timer);
  },
  floods: (socket, onDone) => {
    let sent = 0;
    const send = () => {
      while (sent < FLOOD_ROUTES && socket.write(updateOf(sent))) sent += ROUTES_EACH_UPDATE;
      if (sent >= FLOOD_ROUTES) onDone();
      else {
        sent += ROUTES_EACH_UPDATE;
        socket.once('drain', send);
      }
    };
    send();
    return () => {};
  },
  asks: (socket, onDone) => {
    // RFC 2918: the header, and IPv4 unicast.
    const message = Buffer.from(`${'ff'.repeat(16)}00170500010001`, 'hex');
    socket.write(
      Buffer.concat(Array.from({ length: Math.floor(65_535 / message.length) }, () => message)),
      onDone,
    );
    return () => {};
  },
  'never-reads': (socket) => {
    socket.pause();
    return () => {};
  },
};

function openOf({ asn, routerId, holdTimeS }: MadeUpRouter): Uint8Array {
  return encodeOpen({
    asn: asn as Asn,
    routerId: routerId as Ip,
    holdTimeMs: holdTimeS * 1_000,
    restartTimeMs: 0,
    hostName: 'router',
    hasRestarted: false,
    keptForwarding: false,
  });
}

/** An UPDATE of ORIGIN, an empty AS_PATH, a NEXT_HOP and host routes from 20.0.0.0 on. */
function updateOf(first: number): Uint8Array {
  const attributes = Buffer.from('40010100400200400304c0000201', 'hex');
  const message = Buffer.alloc(23 + attributes.length + 5 * ROUTES_EACH_UPDATE, 0xff);
  message.writeUInt16BE(message.length, 16);
  message[18] = 2;
  message.writeUInt16BE(0, 19);
  message.writeUInt16BE(attributes.length, 21);
  attributes.copy(message, 23);
  for (let index = 0; index < ROUTES_EACH_UPDATE; index++) {
    const at = 23 + attributes.length + 5 * index;
    message[at] = 32;
    message.writeUInt32BE(0x1400_0000 + first + index, at + 1);
  }
  return message;
}

/** Number of IPv4 routes that an UPDATE adds, minus those that it withdraws. */
function changeOf(body: Uint8Array): number {
  const view = Buffer.from(body.buffer, body.byteOffset, body.length);
  const withdrawnBytes = view.readUInt16BE(0);
  const attributesBytes = view.readUInt16BE(2 + withdrawnBytes);
  const announced = view.subarray(4 + withdrawnBytes + attributesBytes);
  return countPrefixes(announced) - countPrefixes(view.subarray(2, 2 + withdrawnBytes));
}

function countPrefixes(bytes: Uint8Array): number {
  let count = 0;
  for (let at = 0; at < bytes.length; at += 1 + Math.ceil((bytes[at] ?? 0) / 8)) count++;
  return count;
}

for (const router of JSON.parse(process.argv[2] ?? '[]') as readonly MadeUpRouter[]) {
  const { port } = router;
  createServer((socket) => serve(router, socket)).listen(port, () =>
    say({ event: 'listening', port, atMs: labTimeMs() }),
  );
}
createInterface({ input: process.stdin }).on('line', (line) => {
  awaited = Number(line);
  tellOfRoutes();
});
