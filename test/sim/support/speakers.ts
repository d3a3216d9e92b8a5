import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import type { SimHost } from './host.ts';
import type { World } from './world.ts';

/** An old load balancer that answers ARP from user space, each VIP on one host. It adds no address to the kernel. */
export class Speakers {
  readonly hostOf = new Map<Ip, SimHost>();
  /** The speakers get no CPU time until then, and answer the queued requests afterwards. */
  stalledUntil = 0;
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
    for (const host of world.hosts)
      host.listener = ({ kind, ip, senderMac, to }) => {
        // An announcement begins with a gratuitous request.
        const isRequest = kind === 'ask' || to === undefined;
        if (!isRequest || this.hostOf.get(ip) !== host) return;
        world.queue.in(Math.max(1, this.stalledUntil - world.now), () => this.#tell(host, ip, senderMac));
      };
  }

  /** Moves the VIP to the host, and announces it. */
  serve(ip: Ip, host: SimHost): void {
    this.hostOf.set(ip, host);
    this.#tell(host, ip, undefined);
  }

  #tell(host: SimHost, ip: Ip, to: Mac | undefined): void {
    this.#world.transmit(host, { kind: 'tell', ip, senderIp: ip, senderMac: host.mac, to });
  }
}
