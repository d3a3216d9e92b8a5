/** Parses the entry `status.json`, which another version of lbd may have written, or a person may have edited. */

import * as z from 'zod/mini';
import { recordOf } from '../../../kube/raw.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { ipSchema } from '../../../lib/state-schemas.ts';
import { CLUSTER_STATUS_VERSION, type ClusterStatus } from './types.ts';

const text = z.string();
const texts = z.array(text);
const optionalText = z.optional(text);
const time = text.check(z.refine((value) => !Number.isNaN(Date.parse(value))));
const listOf = <Shape extends z.core.$ZodLooseShape>(shape: Shape) => z.array(z.looseObject(shape));

const problems = listOf({
  severity: text,
  text,
  code: optionalText,
  remedy: optionalText,
  subjects: z.optional(z.looseObject({})),
});

/** Checks what lbctl shows. Later releases may add fields and values, which `--json` passes on. */
const schema = z.looseObject({
  updatedAt: time,
  staleAt: time,
  allocator: text,
  kubernetes: z.looseObject({ loadBalancerClass: optionalText, compat: texts }),
  migration: z.optional(z.looseObject({ from: text, hosts: texts, missing: texts })),
  omitted: z.optional(z.record(text, z.number())),
  problems,
  hosts: listOf({
    name: text,
    state: text,
    health: text,
    problems,
    nodeStates: z.optional(texts),
    faults: z.optional(texts),
    version: optionalText,
    configDigest: optionalText,
    configMapRevision: optionalText,
  }),
  nodesWithoutLbd: texts,
  rejectedConfigs: listOf({ hosts: texts, errors: texts }),
  pools: listOf({
    name: text,
    addresses: texts,
    families: listOf({ family: text, used: z.number(), free: text }),
  }),
  bgpSessions: listOf({ host: text, peer: text, state: text, routes: z.number(), reason: optionalText }),
  pending: listOf({ service: text, state: text, reason: optionalText }),
  vips: listOf({
    ip: ipSchema,
    services: texts,
    mode: text,
    state: text,
    owner: optionalText,
    standby: optionalText,
    reason: optionalText,
  }),
});

/** Fails with what is wrong with the entry, as a predicate such as "is not valid JSON". */
export function parseClusterStatus(entry: unknown): Result<ClusterStatus, string> {
  if (typeof entry !== 'string') return fail('is missing');
  let document: unknown;
  try {
    document = JSON.parse(entry);
  } catch {
    return fail('is not valid JSON');
  }
  const { version } = recordOf(document);
  if (version !== CLUSTER_STATUS_VERSION)
    return fail(
      `has version ${JSON.stringify(version)}, expected ${CLUSTER_STATUS_VERSION}; use the lbctl of the hosts' release`,
    );
  const [issue] = schema.safeParse(document).error?.issues ?? [];
  return issue === undefined ? ok(document as ClusterStatus) : fail(`has an invalid ${issue.path.join('.')}`);
}
