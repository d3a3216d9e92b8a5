/** Names the hosts that run but fail their clients, in the one-line summaries of `lbctl status`, systemd and the status page. */

import { listNames } from '../../../lib/text/list-names.ts';
import type { Problem } from '../../types.ts';
import { kindOf, type ProblemCode } from './problem-codes.ts';

const MAX_NAMED_HOSTS = 3;

type Phrase = (hosts: string) => string;

const cannotForward: Phrase = (hosts) => `${hosts} cannot forward traffic`;
const lacksProxy: Phrase = (hosts) => `kube-proxy is down on ${hosts}`;
const lacksAgent: Phrase = (hosts) => `cilium-agent is down on ${hosts}`;
const missesPods: Phrase = (hosts) => `${hosts} cannot reach some pods`;
const failsVip: Phrase = (hosts) => `a VIP fails on ${hosts}`;

const PHRASES: { readonly [Code in ProblemCode]?: Phrase } = {
  'host-not-forwarding': cannotForward,
  'conntrack-full': cannotForward,
  'kube-proxy-down': lacksProxy,
  'pods-unreachable': missesPods,
  'member-not-forwarding': cannotForward,
  'member-kube-proxy-down': lacksProxy,
  'member-pods-unreachable': missesPods,
};

/** A problem of the cluster is about a Service or a VIP. If it names a host as well, that host is at fault. */
function phraseOf({ code, args }: Problem): Phrase | undefined {
  const kind = kindOf(code);
  if (kind?.scope === 'cluster' && kind.subjects?.includes('host')) return failsVip;
  const phrase = kind && PHRASES[code as ProblemCode];
  return phrase === lacksProxy && args?.['variant'] === 'cilium' ? lacksAgent : phrase;
}

export function isInHeadline(problem: Problem): boolean {
  return phraseOf(problem) !== undefined;
}

/** Returns a text such as `node2 cannot forward traffic`; undefined if no problem belongs there. */
export function headlineOf(problems: readonly Problem[]): string | undefined {
  const parts = [...Map.groupBy(problems, phraseOf)].flatMap(
    ([phrase, alike]) => phrase?.(hostsOf(alike)) ?? [],
  );
  return parts.length === 0 ? undefined : parts.join('; ');
}

function hostsOf(problems: readonly Problem[]): string {
  const listed = problems.filter(({ omitted }) => omitted === undefined);
  const names = [...new Set(listed.map(({ subjects }) => subjects?.host ?? 'this host'))];
  // The rest of a truncated list counts hosts only if there is one problem for each member.
  const ofMembers = problems.filter(({ code }) => kindOf(code)?.scope === 'member');
  const count = ofMembers.reduce((sum, { omitted = 0 }) => sum + omitted, names.length);
  return count === 2 ? names.join(' and ') : listNames(names, MAX_NAMED_HOSTS, { count });
}
