import { connect, type Socket } from 'node:net';
import type { Peer } from './election.ts';

/** An eBGP session like that of MetalLB's native mode: IPv4 only, no graceful restart, and it ends without a NOTIFICATION. */

const OPEN = 1;
const UPDATE = 2;
const KEEPALIVE = 4;
const HEADER_BYTES = 19;
/** A hold time of zero needs no periodic KEEPALIVE (RFC 4271 4.2). */
const HOLD_TIME_S = 0;
/** The optional parameter with the multiprotocol capability for IPv4 unicast (RFC 4760 8). */
const CAPABILITIES = [2, 6, 1, 4, 0, 1, 0, 1];
const RECONNECT_MS = 1_000;

export class BgpSession {
  readonly #source: string;
  #peer: Peer | undefined;
  #vips: readonly string[] = [];
  #socket: Socket | undefined;

  constructor(source: string) {
    this.#source = source;
    setInterval(() => this.#connect(), RECONNECT_MS);
  }

  /** Without a peer, the session ends. */
  advertise(peer: Peer | undefined, vips: readonly string[]): void {
    const withdrawn = this.#vips.filter((vip) => !vips.includes(vip));
    this.#peer = peer;
    this.#vips = vips;
    if (peer === undefined) this.#socket?.destroy();
    else if (this.#socket?.writable) this.#update(peer, withdrawn);
    else this.#connect();
  }

  #connect(): void {
    const peer = this.#peer;
    if (peer === undefined || this.#socket?.writable) return;
    this.#socket = connect(179, peer.peerAddress).on('error', console.error).resume();
    const identity = [...u16(peer.myASN), ...u16(HOLD_TIME_S), ...octets(this.#source)];
    this.#send(OPEN, [4, ...identity, CAPABILITIES.length, ...CAPABILITIES]);
    this.#send(KEEPALIVE, []);
    this.#update(peer, []);
  }

  #update({ myASN }: Peer, withdrawn: readonly string[]): void {
    const prefixes = (vips: readonly string[]) => vips.flatMap((vip) => [32, ...octets(vip)]);
    const withLength = (bytes: readonly number[]) => [...u16(bytes.length), ...bytes];
    const origin = [0x40, 1, 1, 0];
    const asPath = [0x40, 2, 4, 2, 1, ...u16(myASN)];
    const nextHop = [0x40, 3, 4, ...octets(this.#source)];
    const attributes = [...origin, ...asPath, ...nextHop];
    this.#send(UPDATE, [
      ...withLength(prefixes(withdrawn)),
      ...withLength(attributes),
      ...prefixes(this.#vips),
    ]);
  }

  #send(type: number, body: readonly number[]): void {
    this.#socket?.write(
      Buffer.from([...Buffer.alloc(16, 0xff), ...u16(HEADER_BYTES + body.length), type, ...body]),
    );
  }
}

function u16(value: number): readonly number[] {
  return [value >> 8, value & 0xff];
}

function octets(ip: string): readonly number[] {
  return ip.split('.').map(Number);
}
