import { createSocket } from 'node:dgram';
import { readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { MAC_BROADCAST } from '../../../../src/iface/mac.ts';
import { type ArpMessage, decodeArp, encodeArp } from '../../../../src/iface/wire/arp-codec.ts';
import { decodeNd, encodeNd, solicitedNodeAddress } from '../../../../src/iface/wire/nd-codec.ts';
import { multicastMac } from '../../../../src/iface/wire/nd-packet.ts';
import { familyOf, type Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { AF_PACKET, ETH_P_ARP, ETH_P_IPV6, SOCK_RAW } from '../../../../src/sys/constants.ts';
import { sockaddrPacket } from '../../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../../src/sys/sockets/socket.ts';
import { sleep } from '../../wait.ts';
import type { Assignment } from './election.ts';

/** Answers ARP and NDP from user space with the frames of MetalLB's speaker. The VIPs are on no link. */

const NIC = 'eth0';
const ALL_NODES = 'ff02::1' as Ip;
const ANNOUNCEMENTS = 5;
const ANNOUNCE_EVERY_MS = 1_100;

export class Responder {
  readonly #mac = attribute('address') as Mac;
  readonly #linkLocal = networkInterfaces()[NIC]?.find(({ scopeid }) => scopeid)?.address as Ip;
  readonly #arp = listen(ETH_P_ARP, (frame) => this.#answerArp(frame));
  readonly #ndp = listen(ETH_P_IPV6, (frame) => this.#answerNdp(frame));
  readonly #groups = createSocket('udp6');
  #vips: Assignment['layer2'] = {};

  serve(vips: Assignment['layer2']): void {
    const former = this.#vips;
    this.#vips = vips;
    for (const vip of Object.keys({ ...former, ...vips }) as Ip[]) {
      if (vips[vip] !== former[vip]) void this.#announce(vip);
      if (familyOf(vip) === 'v4') continue;
      if (!(vip in former)) this.#groups.addMembership(solicitedNodeAddress(vip), `::%${NIC}`);
      if (!(vip in vips)) this.#groups.dropMembership(solicitedNodeAddress(vip), `::%${NIC}`);
    }
  }

  async #announce(vip: Ip): Promise<void> {
    for (let sent = 0; sent < ANNOUNCEMENTS && vip in this.#vips; sent += 1) {
      if (familyOf(vip) === 'v6') this.#advertise(vip, multicastMac(ALL_NODES), ALL_NODES);
      else
        for (const operation of ['request', 'reply'] as const)
          this.#sendArp(operation, vip, MAC_BROADCAST, vip);
      await sleep(ANNOUNCE_EVERY_MS);
    }
  }

  /** MetalLB also answers probes, and the gratuitous requests of another owner. */
  #answerArp(frame: Uint8Array): void {
    const asked = decodeArp(frame);
    if (!asked.ok || asked.value.operation !== 'request') return;
    const { ethernetDestination, targetIp, senderMac, senderIp } = asked.value;
    if (targetIp in this.#vips && [MAC_BROADCAST, this.#mac].includes(ethernetDestination))
      this.#sendArp('reply', targetIp, senderMac, senderIp);
  }

  /** MetalLB ignores DAD probes, which have no link-layer option. Its ICMPv6 socket does not get what is sent to the VIP itself. */
  #answerNdp(frame: Uint8Array): void {
    const asked = decodeNd(frame);
    if (!asked.ok || asked.value.type !== 'solicitation') return;
    const { ethernetDestination, destinationIp, target, linkLayer, sourceIp } = asked.value;
    const group = solicitedNodeAddress(target);
    const isReceived =
      destinationIp === group && [multicastMac(group), this.#mac].includes(ethernetDestination);
    if (isReceived && target in this.#vips && linkLayer !== undefined)
      this.#advertise(target, linkLayer, sourceIp);
  }

  #sendArp(operation: ArpMessage['operation'], senderIp: Ip, targetMac: Mac, targetIp: Ip): void {
    const sender = { ethernetSource: this.#mac, senderMac: this.#mac, senderIp };
    const target = { ethernetDestination: targetMac, targetMac, targetIp };
    this.#arp.sendMany([{ bytes: encodeArp({ kind: 'arp', operation, ...sender, ...target }) }]);
  }

  #advertise(target: Ip, ethernetDestination: Mac, destinationIp: Ip): void {
    const bytes = encodeNd({
      kind: 'nd',
      type: 'advertisement',
      ethernetSource: this.#mac,
      ethernetDestination,
      sourceIp: this.#linkLocal,
      destinationIp,
      target,
      router: false,
      solicited: destinationIp !== ALL_NODES,
      override: destinationIp === ALL_NODES,
      linkLayer: this.#mac,
    });
    this.#ndp.sendMany([{ bytes }]);
  }
}

function attribute(name: string): string {
  return readFileSync(`/sys/class/net/${NIC}/${name}`, 'utf8').trim();
}

function listen(etherType: number, onFrame: (frame: Uint8Array) => void): RawSocket {
  const socket = new RawSocket(AF_PACKET, SOCK_RAW, 0);
  socket.bind(sockaddrPacket(Number(attribute('ifindex')), etherType));
  socket.startPolling({
    onDatagrams: (datagrams) => {
      for (const { bytes } of datagrams) onFrame(bytes);
    },
    onError: console.error,
    onThrow: (thrown) => {
      throw thrown;
    },
  });
  return socket;
}
