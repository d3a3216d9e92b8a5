/** Names the hosts that run but fail their clients, in the one-line summaries of `lbctl status`, systemd and the status page. */

import { listNames } from '../../../lib/text/list-names.ts';
import type { Problem } from '../../types.ts';
import { kindOf, type ProblemCode } from './problem-codes.ts';

const MAX_NAMED_HOSTS = 3;

type Phrase = (hosts: string) => string;

const cannotForward: Phrase = (hosts) => `${hosts} cannot forward traffic`;
const missesPods: Phrase = (hosts) => `${hosts} cannot reach some pods`;
const lacksProxy: Readonly<Record<string, Phrase>> = {
  '': (hosts) => `kube-proxy is down on ${hosts}`,
  cilium: (hosts) => `cilium-agent is down on ${hosts}`,
};

/** Like the `text` of a problem, each entry is one phrase, or several from which the argument `variant` selects one. */
const PHRASES: { readonly [Code in ProblemCode]?: Phrase | Readonly<Record<string, Phrase>> } = {
  'host-not-forwarding': cannotForward,
  'conntrack-full': cannotForward,
  'kube-proxy-down': lacksProxy,
  'pods-unreachable': missesPods,
  'member-not-forwarding': cannotForward,
  'member-kube-proxy-down': lacksProxy,
  'member-pods-unreachable': missesPods,
  // The VIPs have usually left that host, so this says nothing about them.
  'probe-failed': (hosts) => `Service probes fail through ${hosts}`,
};

function phraseOf({ code, args }: Problem): Phrase | undefined {
  const entry = kindOf(code) && PHRASES[code as ProblemCode];
  return typeof entry === 'object' ? entry[args?.['variant'] ?? ''] : entry;
}

export function isInHeadline(problem: Problem): boolean {
  return phraseOf(problem) !== undefined;
}

/** Returns a text such as `node2 cannot forward traffic`; undefined if no problem belongs there. */
export function headlineOf(problems: readonly Problem[]): string | undefined {
  // The entry that counts the rest of a long list has no arguments, so it goes with the entry before it.
  const groups = Map.groupBy(problems, (each, index) =>
    phraseOf(each.omitted === undefined ? each : (problems[index - 1] ?? each)),
  );
  const parts = [...groups].flatMap(([phrase, alike]) => phrase?.(hostsOf(alike)) ?? []);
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
