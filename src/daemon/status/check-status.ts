/** Describes the health check of an [[address]], for `lbctl status`, `explain` and `doctor`. Pure. */

import { summarizeNames } from '../../lib/text/list-names.ts';
import type { CheckStatus } from '../types.ts';

/** Builds a text such as "tcp://:53 passes on edge-1; does not pass on edge-3". Gossip does not say if edge-3 fails the check or lacks it. */
export function checkSummary({ text, passingOn, failingOn }: CheckStatus): string {
  const results = [
    ...(passingOn.length === 0 ? [] : [`passes on ${summarizeNames(new Set(passingOn))}`]),
    ...(failingOn.length === 0 ? [] : [`does not pass on ${summarizeNames(new Set(failingOn))}`]),
  ];
  return `${text} ${results.join('; ') || 'does not run on any host that this one knows'}`;
}

/** A message that lists the hosts on which the health check fails, with this host's error. Undefined if it passes everywhere. */
export function checkFailure({ text, failingOn, failure }: CheckStatus, host: string): string | undefined {
  if (failingOn.length === 0) return undefined;
  const otherHosts = summarizeNames(new Set(failingOn.filter((name) => name !== host)));
  if (failure === undefined) return `health check ${text} does not pass on ${otherHosts}`;
  return `${localFailureText(text, failure)}${otherHosts === '' ? '' : `; it does not pass on ${otherHosts} either`}`;
}

export function localFailureText(check: string, failure: string): string {
  return `health check ${check} fails on this host: ${failure}`;
}
