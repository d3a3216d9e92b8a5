/**
 * Flap damping and doubts depend on timing, so the oracle takes them from lbd's reports. It accepts one only if the plan has given a cause,
 * and only for as long as the policies in src/lib/flap-damper.ts allow.
 */

import { familyOf } from '../plan/addresses.ts';
import { DISRUPTIONS, type Host, type Model } from '../plan/model.ts';
import type { Verb } from '../plan/steps.ts';
import type { Observation, Vip } from './types.ts';

const FAILBACK = { firstMs: 10_000, factor: 3, maxMs: 3_600_000 };
/** A check waits for the delays after so many flaps, which are at most 30 s. */
const MAX_AWAITED_FLAPS = 2;
/** How long a host must pass the forwarding test, from its second failure on. */
const RECOVERY = { firstMs: 60_000, factor: 2, maxMs: 960_000 };
/** The longest boot phase (`boot-phase.ts`). */
const MAX_BOOT_MS = 120_000;
const SHUTDOWNS: readonly Verb[] = ['shut-down', 'power-off'];

type Subject = Pick<Vip, 'ip' | 'pool' | 'services' | 'holders'>;

/** Whether each holder that is not among the hosts `wanted` waits for a failback delay that is too long for a check. */
export function awaitsFailback(
  model: Model,
  seen: Observation,
  vip: Subject,
  wanted: readonly string[],
): boolean {
  const count = (verbs: readonly Verb[]) => wanted.reduce((sum, host) => sum + model.count(verbs, host), 0);
  const failures = count([...DISRUPTIONS, 'kill']) + (vip.pool === 'routed' ? bgpOutages(model) : 0);
  const maxMs = count(['silence']) > 0 ? FAILBACK.maxMs : delayMs(FAILBACK, failures);
  const isDelayed = (holder: string) =>
    seen.failbacks.some(
      ({ ip, host, flaps, remainingMs }) =>
        ip === vip.ip &&
        host === holder &&
        (flaps > MAX_AWAITED_FLAPS || remainingMs > delayMs(FAILBACK, MAX_AWAITED_FLAPS)) &&
        flaps <= failures &&
        remainingMs <= maxMs,
    );
  const others = vip.holders.filter((host) => !wanted.includes(host));
  return others.length > 0 && others.every(isDelayed);
}

/** Hosts add or remove `[bgp]` one after the other, so a preferred host can lack a session while a standby has one. */
function bgpOutages({ history }: Model): number {
  return history.filter(({ verb, settings }) => verb === 'router-restart' || 'noBgp' in settings).length;
}

/** Whether a doubt or a penalty may rank the host lower than its Node and its drain do. */
export function mayRankLower(
  model: Model,
  { statuses, nowMs }: Observation,
  vip: Subject,
  { name, node }: Host,
): boolean {
  const status = statuses.find(({ host }) => host.name === name);
  if (status === undefined) return false;
  if (vip.pool !== 'routed' && status.problems.some(({ code }) => code === 'address-was-silent')) return true;
  if (vip.services.length === 0) return false;
  const family = familyOf(vip.ip);
  const facts = status.election?.members.find((member) => member.name === name)?.facts;
  const recoveryMs = delayMs(RECOVERY, model.count(DISRUPTIONS, name) - 1);
  // A new process begins the first delay again.
  const isDamped =
    String(facts?.[`forwarding${family.toUpperCase()}`]).startsWith('had-') &&
    recoveryMs > 0 &&
    (nowMs < model.endedAtMs(DISRUPTIONS, name) + recoveryMs || status.host.uptimeMs < RECOVERY.firstMs);
  const awaitsNode =
    status.host.waitsFor === 'its Node to become ready' &&
    Boolean(node.notReady) &&
    nowMs < model.endedAtMs(SHUTDOWNS, name) + MAX_BOOT_MS;
  return (
    isDamped ||
    awaitsNode ||
    model.hasFault('no-forward', name) ||
    (Boolean(node.noNetwork) && status.host.forwarding?.[family] !== 'proven')
  );
}

function delayMs({ firstMs, factor, maxMs }: typeof FAILBACK, flaps: number): number {
  return flaps < 1 ? 0 : Math.min(maxMs, firstMs * factor ** (flaps - 1));
}
