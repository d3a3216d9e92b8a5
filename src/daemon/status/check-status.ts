import { someOf } from '../messages/endpoint-messages.ts';
import type { CheckStatus } from '../types.ts';

/** What status, `lbctl explain` and `lbctl doctor` say of the health check of an [[address]]. Pure. */

/** `tcp://:53 passes on edge-1, edge-2; does not pass on edge-3`. Gossip does not say whether another host fails the check or lacks it. */
export function checkSummary({ text, passingOn, failingOn }: CheckStatus): string {
  const results = [
    ...(passingOn.length === 0 ? [] : [`passes on ${someOf(new Set(passingOn))}`]),
    ...(failingOn.length === 0 ? [] : [`does not pass on ${someOf(new Set(failingOn))}`]),
  ];
  return `${text} ${results.join('; ') || 'does not run on any host that this one knows'}`;
}

/** Where the check fails, and why if that is on `host`, the one that answers. Undefined when it fails nowhere. */
export function checkFailure({ text, failingOn, failure }: CheckStatus, host: string): string | undefined {
  if (failingOn.length === 0) return undefined;
  const others = someOf(new Set(failingOn.filter((name) => name !== host)));
  if (failure === undefined) return `health check ${text} does not pass on ${others}`;
  return `${failureHere(text, failure)}${others === '' ? '' : `; it does not pass on ${others} either`}`;
}

export function failureHere(check: string, failure: string): string {
  return `health check ${check} fails on this host: ${failure}`;
}
