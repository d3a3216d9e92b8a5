import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { Frame } from '../../../../src/iface/layer2/layer2-types.ts';
import { type Machine, Reachability, type Target } from '../../../../src/iface/probing/reachability.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { FrameRateLimiter } from '../../../../src/iface/wire/frame-rate-limit.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { type Instant, instant } from '../../../../src/lib/time.ts';

export const NIC = 2 as IfIndex;
export const ipOf = (number: number) => `10.0.0.${number}` as Ip;
export const macOf = (number: number) => `02:00:00:00:00:${String(number).padStart(2, '0')}` as Mac;
export const WITNESS = { ip: ipOf(2), mac: macOf(2) };

const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [{ ifIndex: NIC, name: 'eth0', mac: macOf(1), up: true, subnets: [prefixOf(ipOf(1), 24)] }],
};

/** `Reachability` on one segment whose machines reply at once, in virtual time. */
export class ProbedSegment {
  readonly pace = new FrameRateLimiter();
  witnesses: readonly Machine[] = [WITNESS];
  readonly reachability = new Reachability({
    rateLimiter: this.pace,
    host: () => HOST,
    witnesses: () => this.witnesses,
    macOf: (ip) => this.#heard.get(ip),
  });
  readonly #heard = new Map<Ip, Mac>();
  /** The machines that are up. */
  readonly macs = new Map<Ip, Mac>([[WITNESS.ip, WITNESS.mac]]);
  /** What a switch replies to broadcasts in their place. */
  readonly suppressed = new Map<Ip, Mac>();
  readonly frames: (Frame & { readonly at: Instant })[] = [];
  isLost: (frame: Frame, index: number) => boolean = () => false;
  now = instant(0);

  watch(targets: readonly Target[], user = 'test'): void {
    this.reachability.watch(user, targets, this.now);
  }

  /** Calls `look` after each step. */
  run(ms: number, look: () => void = () => {}): void {
    const until = instant(this.now + ms);
    while (this.reachability.deadline() <= until) {
      this.now = instant(Math.max(this.now, this.reachability.deadline()));
      for (const frame of this.reachability.advance(this.now, this.now)) this.#deliver(frame);
      look();
    }
    this.now = until;
  }

  #deliver(frame: Frame): void {
    const { ip, to } = frame;
    const isLost = this.isLost(frame, this.frames.length);
    this.frames.push({ ...frame, at: this.now });
    const mac = this.macs.get(ip) ?? (to === undefined ? this.suppressed.get(ip) : undefined);
    if (isLost || mac === undefined || (to ?? mac) !== mac) return;
    this.#heard.set(ip, mac);
    this.reachability.onArpNdpSender({ ip, mac, kind: 'has', isReply: true }, NIC, this.now);
  }
}
