/**
 * Compares what clients lost with the defaults and with the optional reactions off. Pure.
 *
 * To keep chance out, both runs use the same source ports, the port selects the pod, the router's ECMP hash has a fixed seed, and TCP
 * retransmits every second. A stall from which a connection recovers, and single lost datagrams, do not count.
 */

import type { Case, Role } from './matrix.ts';
import { TRADE_OFFS, type TradeOff } from './trade-offs.ts';

/** Connections that a fault treats alike. Both runs of a case have the same classes, of the same size. */
export type TrafficClass = {
  readonly role: Role;
  /** The VIP's network and its Service's traffic policy, such as `lan Cluster`. */
  readonly service: string;
  /** Established TCP connections, established UDP flows, or new TCP connections. */
  readonly traffic: 'tcp' | 'udp' | 'new';
  /** The node of the pod, for established connections to a `Cluster` Service. Otherwise the path decides the pod. */
  readonly pod?: string;
};

/**
 * `reset`: the connection ended, or the UDP flow now reaches another pod or reaches it from another address. `hanging`: it got neither
 * a reply nor an error, which is worse, because the client does not reconnect. `failed`: a new connection got an error or no reply.
 */
export type Harm = 'reset' | 'hanging' | 'failed';

export type Losses = TrafficClass & Readonly<Record<Harm, number>>;

/** A class that is worse off with the defaults, with the counts of that harm. */
export type Finding = TrafficClass & { readonly harm: Harm; readonly defaults: number; readonly off: number };

export type Judged = Finding & { readonly tradeOff: TradeOff | undefined };

export type Comparison = {
  readonly defaults: readonly Losses[];
  readonly off: readonly Losses[];
  /** How many more new connections to one VIP may fail, because two runs never have the same timing. */
  readonly toleratedFailures: number;
};

/** The Service probes of one run, and its warnings without a cause. */
export type Probing = { readonly sent: number; readonly falseAlarms: readonly string[] };

/** Every class that is worse off with the defaults. A gain in one class does not offset a loss in another. */
export function judge(tested: Case, { defaults, off, toleratedFailures }: Comparison): readonly Judged[] {
  const controls = new Map(off.map((losses) => [classText(losses), losses]));
  return defaults.flatMap((losses) => {
    const control = controls.get(classText(losses));
    if (control === undefined) throw new Error(`only the run with the defaults has ${classText(losses)}`);
    const { reset, hanging, failed, ...trafficClass } = losses;
    const worse = {
      // A reset in place of a hang is a gain.
      reset: reset > control.reset && reset + hanging > control.reset + control.hanging,
      hanging: hanging > control.hanging,
      failed: failed > control.failed + toleratedFailures,
    };
    return HARMS.filter((harm) => worse[harm]).map((harm) => {
      const finding = { ...trafficClass, harm, defaults: losses[harm], off: control[harm] };
      return { ...finding, tradeOff: TRADE_OFFS.find(({ covers }) => covers(finding, tested)) };
    });
  });
}

const HARMS: readonly Harm[] = ['reset', 'hanging', 'failed'];

export function classText({ role, service, traffic, pod }: TrafficClass): string {
  return `${role}, ${service}, ${traffic}${pod === undefined ? '' : ` to the pod on ${pod}`}`;
}

export function findingText(finding: Finding): string {
  return `${classText(finding)}: ${finding.defaults} ${finding.harm} instead of ${finding.off}`;
}

/** The totals, such as `tcp 4 reset, new 12 failed`. */
export function lossesText(losses: readonly Losses[]): string {
  const totals = [...Map.groupBy(losses, ({ traffic }) => traffic)].flatMap(([traffic, classes]) =>
    HARMS.flatMap((harm) => {
      const total = classes.reduce((sum, each) => sum + each[harm], 0);
      return total === 0 ? [] : `${traffic} ${total} ${harm}`;
    }),
  );
  return totals.join(', ') || 'none';
}
