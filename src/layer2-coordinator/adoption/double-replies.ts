/**
 * Detects a speaker on a member that holds the VIP too. Its kernel and the speaker both reply, with the same MAC, so one request gets two
 * replies. A network that duplicates frames looks the same, but also duplicates the reply for the member's own IP.
 */

import type { MemberName } from '../../election/types.ts';
import type { ProbeFrame } from '../../iface/probing/probing.ts';
import type { ArpNdpSender } from '../../iface/wire/arp-ndp-sender.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';

/** A late reply to an earlier request looks like a second reply, but not in this many consecutive rounds. */
const MIN_ROUNDS = 2;

export type Neighbour = {
  readonly name: MemberName;
  /** Returns a request for one of the member's VIPs. Consecutive turns select different VIPs. */
  readonly vipRequest: (turn: number) => ProbeFrame | undefined;
  /** A request for the member's own IP. */
  readonly control: ProbeFrame | undefined;
};

type Check = { turn: number; rounds: number; vip: Ip | undefined; control: Ip | undefined };

export class DoubleReplies {
  #checks = new Map<MemberName, Check>();
  /** The replies minus the requests of this round, for each probed IP. */
  readonly #balances = new Map<Ip, { readonly mac: Mac | undefined; surplus: number }>();

  /** Call for every probe that this host sends, because others than this class probe the same IPs. */
  recordRequest(ip: Ip): void {
    const balance = this.#balances.get(ip);
    if (balance !== undefined) balance.surplus -= 1;
  }

  recordReply({ ip, mac, isReply, isUnsolicited }: ArpNdpSender): void {
    const balance = this.#balances.get(ip);
    if (balance?.mac === mac && isReply && !isUnsolicited) balance.surplus += 1;
  }

  /** Ends a round, and returns the members that have a speaker. */
  endRound(): readonly MemberName[] {
    const hasSurplus = (ip: Ip | undefined) => ip !== undefined && (this.#balances.get(ip)?.surplus ?? 0) > 0;
    const found: MemberName[] = [];
    for (const [name, check] of this.#checks) {
      if (check.vip === undefined) continue;
      check.rounds = hasSurplus(check.vip) && !hasSurplus(check.control) ? check.rounds + 1 : 0;
      // The speaker may serve only some of the member's VIPs.
      if (check.rounds === 0) check.turn += 1;
      if (check.rounds >= MIN_ROUNDS) found.push(name);
    }
    this.#balances.clear();
    return found;
  }

  /** Begins a round, and returns its requests. `maySend` applies the rate limit. */
  beginRound(
    neighbours: readonly Neighbour[],
    maySend: (frame: ProbeFrame) => boolean,
  ): readonly ProbeFrame[] {
    const previous = this.#checks;
    this.#checks = new Map();
    const wasProbed = ({ name }: Neighbour) => Number(previous.get(name)?.vip !== undefined);
    const inTurn = neighbours.toSorted((one, other) => wasProbed(one) - wasProbed(other));
    return inTurn.flatMap(({ name, vipRequest, control }) => {
      const { turn = 0, rounds = 0 } = previous.get(name) ?? {};
      const request = vipRequest(turn);
      const frames = request !== undefined && maySend(request) ? [request] : [];
      if (frames.length > 0 && control !== undefined && rounds === MIN_ROUNDS - 1) frames.push(control);
      this.#checks.set(name, { turn, rounds, vip: frames[0]?.ip, control: frames[1]?.ip });
      for (const { ip, to } of frames) this.#balances.set(ip, { mac: to, surplus: 0 });
      return frames;
    });
  }
}
