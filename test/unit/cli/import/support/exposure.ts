import assert from 'node:assert/strict';
import { parseToml } from '../../../../../src/config/toml/syntax.ts';
import { type Labels, parseValidSelector, selects } from '../../../../../src/lib/label-selector.ts';
import { nameMatcher } from '../../../../../src/lib/text/glob.ts';
import { fc } from '../../../fast-check.ts';

/** What an imported configuration exposes, by the meaning of its keys, and the label selectors to compare it on. */

type Texts = string | readonly string[];
type Placed = { readonly hosts?: readonly string[]; readonly node_selector?: Texts };
type Pool = Placed & {
  readonly name: string;
  readonly namespaces?: readonly string[];
  readonly namespace_selector?: Texts;
  readonly service_selector?: Texts;
  readonly interfaces?: readonly string[];
  readonly layer2?: boolean;
  readonly node_interfaces?: Readonly<Record<string, readonly string[]>>;
  readonly prefer_nodes?: readonly string[];
  readonly aggregate?: { readonly v4?: number };
};
type Rule = Placed & {
  readonly pools?: readonly string[];
  readonly peers?: readonly string[];
  readonly family?: string;
  readonly service_selector?: Texts;
  readonly communities?: readonly string[];
  readonly local_pref?: number;
  readonly withhold?: boolean;
};
export type Imported = {
  readonly pool?: readonly Pool[];
  readonly bgp?: {
    readonly asn: number;
    readonly peer: readonly (Placed & {
      readonly name: string;
      readonly local_asn?: number;
      readonly source?: string;
    })[];
    readonly advertise?: readonly Rule[];
  };
};

export type Route = { readonly communities: readonly string[]; readonly localPref: number | undefined };

export const HOST_NAME = 'kubernetes.io/hostname';

export function importedOf(toml: string): Imported {
  const parsed = parseToml(toml);
  assert.ok(parsed.ok, toml);
  return parsed.value as Imported;
}

export function allows(texts: Texts | undefined, labels: Labels): boolean {
  return texts === undefined || [texts].flat().some((text) => selects(parseValidSelector(text), labels));
}

function isNamed(patterns: readonly string[] | undefined, name: string): boolean {
  return patterns === undefined || patterns.length === 0 || nameMatcher(patterns)(name);
}

export function isOn({ hosts, node_selector }: Placed, node: Labels): boolean {
  return isNamed(hosts, node[HOST_NAME] ?? '') && allows(node_selector, node);
}

export function poolOf(config: Imported, name: string): Pool {
  const pool = config.pool?.find((each) => each.name === name);
  assert.ok(pool, `pool ${name} is imported, so that its Services keep their addresses`);
  return pool;
}

/** The route that the node sends to the peer for a routed VIP that the Service has. */
export function routeOf(
  config: Imported,
  pool: string,
  peer: string,
  node: Labels,
  service: Labels,
  family = 'v4',
): Route | undefined {
  const session = config.bgp?.peer.find(({ name }) => name === peer);
  if (session === undefined || !isOn(session, node) || !isOn(poolOf(config, pool), node)) return undefined;
  const rule = config.bgp?.advertise?.find(
    (each) =>
      isNamed(each.pools, pool) &&
      isNamed(each.peers, peer) &&
      (each.family ?? family) === family &&
      isOn(each, node) &&
      allows(each.service_selector, service),
  );
  return rule?.withhold
    ? undefined
    : { communities: rule?.communities?.toSorted() ?? [], localPref: rule?.local_pref };
}

/** Whether the node may answer on the interface for a layer 2 VIP that the Service gets from lbd. */
export function isAnswered(
  pool: Pool,
  node: Labels,
  nic: string,
  namespace: string,
  service: Labels,
): boolean {
  const isForNamespace =
    isNamed(pool.namespaces, namespace) &&
    allows(pool.namespace_selector, { 'kubernetes.io/metadata.name': namespace });
  return (
    isOn(pool, node) &&
    isNamed(pool.node_interfaces?.[node[HOST_NAME] ?? ''] ?? pool.interfaces, nic) &&
    isForNamespace &&
    allows(pool.service_selector, service)
  );
}

// --- Label selectors of Kubernetes ---

export type LabelSelector = {
  readonly matchLabels?: Labels;
  readonly matchExpressions?: readonly {
    readonly key: string;
    readonly operator: string;
    readonly values?: readonly string[];
  }[];
};

/** An invalid selector, or one with an unknown field, matches nothing. */
export function isMatch(
  { matchLabels = {}, matchExpressions = [], ...unknown }: LabelSelector,
  labels: Labels,
): boolean {
  if (Object.keys(unknown).length > 0) return false;
  return (
    Object.entries(matchLabels).every(([key, value]) => labels[key] === value) &&
    matchExpressions.every(({ key, operator, values = [] }) => {
      const value = labels[key];
      if (operator === 'In') return value !== undefined && values.includes(value);
      if (operator === 'NotIn') return values.length > 0 && (value === undefined || !values.includes(value));
      if (operator === 'Exists') return values.length === 0 && value !== undefined;
      return operator === 'DoesNotExist' && values.length === 0 && value === undefined;
    })
  );
}

const VALUES = ['x', 'y', 'z'];

export function selectorOver(keys: readonly string[], mayBeInvalid: boolean): fc.Arbitrary<LabelSelector> {
  const key = fc.constantFrom(...keys);
  const values = fc.subarray(VALUES.slice(0, 2), { minLength: 1 });
  const expression = fc.oneof(
    fc.record({ key, operator: fc.constantFrom('In', 'NotIn'), values }),
    fc.record({ key, operator: fc.constantFrom('Exists', 'DoesNotExist') }),
  );
  const valid = fc.oneof(
    fc.tuple(key, values).map(([name, [value = '']]) => ({ matchLabels: { [name]: value } })),
    fc.record({ matchExpressions: fc.array(expression, { maxLength: 2 }) }),
  );
  const invalid = key.chain((name) =>
    fc.constantFrom<LabelSelector>(
      { matchExpressions: [{ key: name, operator: 'Gt', values: ['1'] }] },
      { matchExpressions: [{ key: name, operator: 'NotIn', values: [] }] },
      { matchExpressions: [{ key: name, operator: 'Exists', values: ['x'] }] },
      { matchLabels: { [name]: 'x,other' } },
      { matchFields: [] } as LabelSelector,
    ),
  );
  return mayBeInvalid ? fc.oneof({ arbitrary: valid, weight: 6 }, { arbitrary: invalid, weight: 1 }) : valid;
}

/** Each combination of values of these labels. The `optional` ones are also missing. */
export function allLabels(optional: readonly string[], required: readonly string[] = []): readonly Labels[] {
  return [...optional, ...required].reduce<readonly Labels[]>(
    (all, key) =>
      all.flatMap((labels) => [
        ...(optional.includes(key) ? [labels] : []),
        ...VALUES.map((value) => ({ ...labels, [key]: value })),
      ]),
    [{}],
  );
}

export function object(
  apiVersion: string,
  kind: string,
  name: string,
  spec: unknown,
  labels: Labels = {},
): unknown {
  return { apiVersion, kind, metadata: { name, labels }, spec };
}
