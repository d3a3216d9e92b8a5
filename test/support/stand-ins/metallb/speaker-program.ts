import { createSocket } from 'node:dgram';
import { createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { BgpSession } from './bgp-session.ts';
import type { Assignment } from './election.ts';
import { Responder } from './responder.ts';

/** A stand-in for MetalLB's speaker: `node speaker-program.ts NODE_IP`. Each line of its input is an `Assignment` as JSON. */

const MEMBERLIST_PORT = 7946;

const [ip = ''] = process.argv.slice(2);
createSocket('udp4').bind(MEMBERLIST_PORT, ip);
createServer((socket) => socket.destroy()).listen(MEMBERLIST_PORT, ip);
const responder = new Responder();
const session = new BgpSession(ip);
console.log('started');

for await (const line of createInterface(process.stdin)) {
  const { layer2, routed, peer } = JSON.parse(line) as Assignment;
  responder.serve(layer2);
  session.advertise(peer, routed);
}
