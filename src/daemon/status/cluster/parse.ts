/** Parses the entry `status.json`. Another version of lbd may have written it, and every node may, so it is untrusted input. */

import * as z from 'zod/mini';
import { recordOf } from '../../../kube/raw.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { ipSchema } from '../../../lib/state-schemas.ts';
import { isPlainName } from '../../../lib/text/plain-name.ts';
import { withKnownRemedy } from '../../messages/problems/known-remedy.ts';
import { CLUSTER_STATUS_VERSION, type ClusterStatus } from './types.ts';

/** The API server's limit on a ConfigMap. */
export const MAX_ENTRY_LENGTH = 1_024 * 1_024;
/** The levels of lists and objects. lbd writes 6. Printing JSON is recursive, and indents each level. */
export const MAX_DEPTH = 16;
/** The limit on a table's cell, to whose width all rows are padded. */
export const MAX_LABEL_LENGTH = 256;
/** Messages have up to 500 characters before the allocator puts host names into them. */
export const MAX_MESSAGE_LENGTH = 2_000;
/** The limit on a list that is joined into one cell, or that repeats a row. lbd writes up to 2 entries. */
const MAX_SHORT_LIST = 8;

/** Long text is cut instead of refused, so that one host's message cannot hide the whole cluster. */
function cutTo(max: number) {
  return z.string().check(z.overwrite((text) => (text.length > max ? `${text.slice(0, max - 1)}…` : text)));
}

const name = z.string().check(z.refine(isPlainName));
const names = z.array(name);
const label = cutTo(MAX_LABEL_LENGTH);
const labels = z.array(label);
const message = cutTo(MAX_MESSAGE_LENGTH);
const messages = z.array(message);
const count = z.optional(z.number());
const time = label.check(z.refine((value) => !Number.isNaN(Date.parse(value))));
const listOf = <Shape extends z.core.$ZodLooseShape>(shape: Shape) => z.array(z.looseObject(shape));

const problems = z.array(
  z
    .looseObject({
      severity: label,
      code: z.optional(label),
      text: message,
      remedy: z.optional(message),
      subjects: z.optional(z.looseObject({ host: z.optional(label) })),
      omitted: count,
      group: count,
    })
    .check(z.overwrite(withKnownRemedy)),
);

/** Checks what lbctl shows. Later releases may add fields and values, which `--json` passes on. */
const schema = z.looseObject({
  version: z.literal(CLUSTER_STATUS_VERSION),
  updatedAt: time,
  staleAt: time,
  allocator: name,
  kubernetes: z.looseObject({ loadBalancerClass: z.optional(message), compat: labels }),
  migration: z.optional(z.looseObject({ from: label, hosts: names, missing: messages })),
  omitted: z.optional(z.record(name, z.number())),
  problems,
  hosts: listOf({
    name,
    node: z.optional(name),
    state: label,
    nodeStates: z.optional(labels.check(z.maxLength(MAX_SHORT_LIST))),
    version: z.optional(label),
    configDigest: z.optional(label),
    configMapRevision: z.optional(label),
    faults: z.optional(messages),
    health: label,
    problems,
  }),
  nodesWithoutLbd: names,
  rejectedConfigs: listOf({ hosts: names, configMapRevision: z.optional(label), errors: messages }),
  pools: listOf({
    name,
    addresses: labels,
    families: listOf({ family: label, used: z.number(), free: label }).check(z.maxLength(MAX_SHORT_LIST)),
  }),
  bgpSessions: listOf({
    host: name,
    peer: label,
    state: label,
    routes: z.number(),
    reason: z.optional(message),
  }),
  pending: listOf({ service: label, state: label, reason: z.optional(message) }),
  vips: listOf({
    ip: ipSchema,
    services: labels,
    moreServices: count,
    mode: label,
    state: label,
    owner: z.optional(name),
    standby: z.optional(name),
    hosts: z.optional(names.check(z.maxLength(MAX_SHORT_LIST))),
    moreHosts: z.optional(z.number()),
    reason: z.optional(message),
  }),
});

/** Fails with what is wrong with the entry, as a predicate such as "is not valid JSON". */
export function parseClusterStatus(entry: unknown): Result<ClusterStatus, string> {
  if (typeof entry !== 'string') return fail('is missing');
  if (entry.length > MAX_ENTRY_LENGTH) return fail(`has more than ${MAX_ENTRY_LENGTH} characters`);
  let document: unknown;
  try {
    document = JSON.parse(entry);
  } catch {
    return fail('is not valid JSON');
  }
  if (isDeeperThan(MAX_DEPTH, document)) return fail(`is nested more than ${MAX_DEPTH} levels deep`);
  const { version } = recordOf(document);
  if (typeof version === 'number' && version !== CLUSTER_STATUS_VERSION)
    return fail(
      `has version ${version}, expected ${CLUSTER_STATUS_VERSION}; use the lbctl of the hosts' release`,
    );
  const { data, error } = schema.safeParse(document);
  if (error === undefined) return ok(data as object as ClusterStatus);
  const path = error.issues[0]?.path.join('.').slice(0, MAX_LABEL_LENGTH);
  return fail(path ? `has an invalid ${path}` : 'is not an object');
}

function isDeeperThan(levels: number, value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false;
  return levels === 0 || Object.values(value).some((inner) => isDeeperThan(levels - 1, inner));
}
