/** A host words its status for someone who is logged in there. The cluster's document is read elsewhere, so it names the host instead. */

import { mapInSteps, type Steps } from '../../../lib/steps.ts';
import { kindOf } from '../../messages/problems/problem-codes.ts';
import type { ClusterHost, ClusterProblem, ClusterState } from './types.ts';

/** Matches only whole words of a sentence, so not the Service `default/here`. It skips a quotation, which may be a user's text. */
const OWN_HOST =
  /("(?:[^"\\]|\\.)*")|(?<=^|[ (])[Tt]his (?:host|node)(?![\w-])|(?<=[a-z] )here(?=$|[ :;,)])/g;

export function* withHostNames(state: ClusterState): Steps<ClusterState> {
  const { allocator, migration, problems, hosts, rejectedConfigs, bgpSessions, pending, vips } = state;
  const ofAllocator = (text: string) => withHostName(text, allocator);
  return {
    ...state,
    ...(migration && { migration: { ...migration, missing: migration.missing.map(ofAllocator) } }),
    problems: problems.map((problem) => problemWithHostName(problem, allocator)),
    hosts: yield* mapInSteps(hosts, (host) => hostWithNames(host, allocator)),
    rejectedConfigs: rejectedConfigs.map((rejected) => ({
      ...rejected,
      errors: rejected.errors.map((text) => withHostName(text, 'the host')),
    })),
    bgpSessions: yield* mapInSteps(bgpSessions, (session) => reasonWithHostName(session, session.host)),
    pending: yield* mapInSteps(pending, (each) => reasonWithHostName(each, allocator)),
    vips: yield* mapInSteps(vips, (vip) => reasonWithHostName(vip, allocator)),
  };
}

/** Who wrote a problem in the entry of `host`. A host reports its own problems. The allocator adds what it sees of that member. */
export function authorOf({ code }: ClusterProblem, host: string, allocator: string): string {
  return kindOf(code)?.scope === 'member' ? allocator : host;
}

function hostWithNames(host: ClusterHost, allocator: string): ClusterHost {
  const { name, faults, problems } = host;
  return {
    ...host,
    ...(faults && { faults: faults.map((text) => withHostName(text, name)) }),
    problems: problems.map((problem) => problemWithHostName(problem, authorOf(problem, name, allocator))),
  };
}

/** Replaces "this host" and "here" in a text that `host` wrote. */
function withHostName(text: string, host: string): string {
  return text.replaceAll(
    OWN_HOST,
    (words, quotation?: string) => quotation ?? (words === 'here' ? `on ${host}` : host),
  );
}

function problemWithHostName(problem: ClusterProblem, host: string): ClusterProblem {
  const { text, remedy } = problem;
  return {
    ...problem,
    text: withHostName(text, host),
    ...(remedy !== undefined && { remedy: withHostName(remedy, host) }),
  };
}

function reasonWithHostName<Item extends { readonly reason?: string }>(item: Item, host: string): Item {
  return item.reason === undefined ? item : { ...item, reason: withHostName(item.reason, host) };
}
