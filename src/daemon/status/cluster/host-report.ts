/** What only a host knows about itself, and sends to the allocator: its problems, rejected configuration and BGP sessions. */

import * as z from 'zod/mini';
import { MAX_REPORT_BYTES } from '../../../election/wire/report-frame.ts';
import { ipSchema } from '../../../lib/state-schemas.ts';
import { withKnownRemedy } from '../../messages/problems/known-remedy.ts';
import { kindOf, type ProblemCode } from '../../messages/problems/problem-codes.ts';
import type { BgpPeerStatus, Problem, StatusDocument } from '../../types.ts';
import { MAX_TEXT_LENGTH, publicProblem, publicProblems, publicText } from './public-text.ts';
import type { ClusterBgpSession, ClusterProblem, RejectedConfig } from './types.ts';

export type HostReport = {
  readonly problems: readonly ClusterProblem[];
  readonly rejectedConfigs: readonly Omit<RejectedConfig, 'hosts'>[];
  readonly bgpSessions: readonly Omit<ClusterBgpSession, 'host'>[];
  /** How many entries did not fit the report. */
  readonly omitted: { readonly problems: number; readonly bgpSessions: number };
};

export const MAX_REPORT_ITEMS = 64;
export const MAX_CONFIG_ERRORS = 10;

const REJECTION_CODES: ReadonlySet<Problem['code']> = new Set<ProblemCode>([
  'reload-refused',
  'config-map-refused',
  'config-map-rolled-back',
]);

/** Separates this host's own problems from those of the cluster. A conflict or failed check that it only knows from gossip is the cluster's. */
export function problemsByScope({
  problems,
  addresses,
}: StatusDocument): Record<'host' | 'cluster', readonly Problem[]> {
  const ownConflicts = new Set<string | undefined>(
    addresses.filter(({ state }) => state === 'conflict').map(({ ip }) => ip),
  );
  const isOwn = ({ code, args, subjects }: Problem): boolean => {
    if (code === 'address-conflict') return ownConflicts.has(subjects?.address);
    return (args?.['scope'] ?? kindOf(code)?.scope) !== 'cluster';
  };
  const listed = problems.filter(({ code }) => kindOf(code)?.scope !== 'member');
  // The entry that counts the rest of a long list stays with the entry before it.
  const { host = [], cluster = [] } = Object.groupBy(listed, (problem, index) =>
    isOwn(problem.omitted === undefined ? problem : (listed[index - 1] ?? problem)) ? 'host' : 'cluster',
  );
  return { host, cluster };
}

/** Builds this host's report. It has no secrets, and at most `MAX_REPORT_BYTES` when encoded. */
export function hostReportOf(status: StatusDocument): HostReport {
  // `rejectedConfigs` has all errors of a rejected configuration, so one is enough among the problems.
  const problems = problemsByScope(status).host.filter(
    ({ code }, index, all) => !REJECTION_CODES.has(code) || all[index - 1]?.code !== code,
  );
  const peers = downFirst(status.bgp?.peers ?? []);
  for (let limit = MAX_REPORT_ITEMS; ; limit /= 2) {
    const report = {
      problems: publicProblems(problems.slice(0, limit)),
      rejectedConfigs: rejectedConfigsOf(status, Math.min(limit, MAX_CONFIG_ERRORS)),
      bgpSessions: peers.slice(0, limit).map(sessionOf),
      omitted: {
        problems: Math.max(0, problems.length - limit),
        bgpSessions: Math.max(0, peers.length - limit),
      },
    };
    if (limit === 1 || encodeHostReport(report).length <= MAX_REPORT_BYTES) return report;
  }
}

export function downFirst<Session extends { readonly state: string }>(
  sessions: readonly Session[],
): readonly Session[] {
  return sessions.toSorted(
    (one, other) => Number(one.state === 'established') - Number(other.state === 'established'),
  );
}

function rejectedConfigsOf(
  { config, problems }: StatusDocument,
  maxErrors: number,
): HostReport['rejectedConfigs'] {
  const listed = <Item>(errors: readonly Item[], textOf: (error: Item) => string, unlisted = 0) => {
    const more = unlisted + Math.max(0, errors.length - maxErrors);
    return [...errors.slice(0, maxErrors).map(textOf), ...(more > 0 ? [`… and ${more} more`] : [])];
  };
  const ofConfigMap = problems.filter(({ code }) => REJECTION_CODES.has(code) && code !== 'reload-refused');
  const shown = ofConfigMap.filter(({ omitted }) => omitted === undefined);
  const unlisted = ofConfigMap.reduce((sum, { omitted = 0 }) => sum + omitted, 0);
  const revision = config.configMap?.refused ?? config.configMap?.rolledBack;
  const rejected: HostReport['rejectedConfigs'] = [
    {
      source: 'config-map',
      ...(revision !== undefined && { configMapRevision: revision }),
      errors: listed(shown, (each) => publicProblem(each).text, unlisted),
    },
    {
      source: 'files',
      errors: listed(config.publicReloadProblems ?? config.reloadProblems.map(publicText), String),
    },
  ];
  return rejected.filter(({ errors }) => errors.length > 0);
}

function sessionOf({
  name,
  address,
  asn,
  state,
  advertised,
  bfd,
  heldBy,
  reason,
}: BgpPeerStatus): HostReport['bgpSessions'][number] {
  return {
    peer: publicText(name),
    ...(address !== undefined && { address }),
    ...(asn !== undefined && { asn }),
    // A session that is down alternates between `idle` and `connecting`, which is not a change.
    state: state === 'established' ? state : 'down',
    routes: advertised.v4 + advertised.v6,
    ...(bfd !== undefined && { bfd: bfd.state }),
    ...(heldBy !== undefined && { heldBy }),
    ...(reason !== undefined && { reason: publicText(reason) }),
  };
}

const textSchema = z.string().check(z.maxLength(MAX_TEXT_LENGTH));
const countSchema = z.int().check(z.minimum(0));
const listOf = <Item extends z.ZodMiniType>(item: Item) => z.array(item).check(z.maxLength(MAX_REPORT_ITEMS));

/** Ignores unknown fields, so that a later version can add some. */
const reportSchema = z.object({
  problems: listOf(
    z
      .object({
        severity: z.enum(['error', 'warning']),
        code: z.exactOptional(textSchema),
        text: textSchema,
        remedy: z.exactOptional(textSchema),
        subjects: z.exactOptional(z.object({ host: textSchema })),
        omitted: z.exactOptional(countSchema),
        group: z.exactOptional(countSchema),
      })
      .check(z.overwrite(withKnownRemedy)),
  ),
  rejectedConfigs: listOf(
    z.object({
      source: z.enum(['config-map', 'files']),
      configMapRevision: z.exactOptional(textSchema),
      errors: listOf(textSchema),
    }),
  ),
  bgpSessions: listOf(
    z.object({
      peer: textSchema,
      address: z.exactOptional(ipSchema),
      asn: z.exactOptional(countSchema),
      state: z.enum(['established', 'down']),
      routes: countSchema,
      bfd: z.exactOptional(z.enum(['down', 'init', 'up', 'off'])),
      heldBy: z.exactOptional(textSchema),
      reason: z.exactOptional(textSchema),
    }),
  ),
  omitted: z.object({ problems: countSchema, bgpSessions: countSchema }),
});

export function encodeHostReport(report: HostReport): Uint8Array {
  return Buffer.from(JSON.stringify(report));
}

/** Returns undefined if `body` is not a valid report. Never throws. */
export function decodeHostReport(body: Uint8Array): HostReport | undefined {
  try {
    return reportSchema.parse(JSON.parse(Buffer.from(body).toString()));
  } catch {
    return undefined;
  }
}
