/** Decides which Services may use a pool. */

import type { PoolRules } from '../config/types.ts';
import type { Service } from '../kube/types.ts';
import {
  anyOfText,
  type LabelSelector,
  type Labels,
  parseValidSelector,
  selects,
} from '../lib/label-selector.ts';
import { isPattern, nameMatcher } from '../lib/text/glob.ts';
import type { Refusal } from './types.ts';

/** The namespaces and Services to which a pool is restricted. An undefined field means no restriction. */
export type PoolRestriction = {
  /** The namespaces that may use the pool. Undefined if the pool has neither `namespaces` nor `namespace_selector`. */
  readonly namespaces:
    | { readonly isNamed: (namespace: string) => boolean; readonly selectors: readonly LabelSelector[] }
    | undefined;
  readonly serviceSelectors: readonly LabelSelector[] | undefined;
};

/** Compiles a pool's restrictions to namespaces and Services. Undefined if it has none. */
export function poolRestrictionOf(rules: PoolRules | undefined): PoolRestriction | undefined {
  const { namespaces, namespaceSelector, serviceSelector } = rules ?? {};
  if (namespaces === undefined && namespaceSelector === undefined && serviceSelector === undefined)
    return undefined;
  const restrictsNamespaces = namespaces !== undefined || namespaceSelector !== undefined;
  return {
    namespaces: restrictsNamespaces
      ? {
          isNamed: nameMatcher(namespaces ?? []),
          selectors: (namespaceSelector ?? []).map(parseValidSelector),
        }
      : undefined,
    serviceSelectors: serviceSelector?.map(parseValidSelector),
  };
}

type RestrictedPool = {
  readonly name: string;
  readonly rules: PoolRules | undefined;
  readonly restriction: PoolRestriction | undefined;
};

export type LabelledService = {
  readonly service: Service;
  /** Undefined until lbd has received the Service's Namespace. */
  readonly namespaceLabels: Labels | undefined;
};

/** Returns why the Service may not use the pool, or undefined if it may. */
export function poolAccessRefusal(
  pool: RestrictedPool,
  applicant: LabelledService,
  pools: { readonly confiningPools: readonly RestrictedPool[] },
): Refusal | undefined {
  const { namespace, labels = NO_LABELS } = applicant.service;
  const { serviceSelectors } = pool.restriction ?? {};
  const namespaceMatch = matchNamespace(pool, applicant);
  if (namespaceMatch === 'no')
    return notPermitted(`pool "${pool.name}" is only for ${describeNamespaces(pool.rules)}`);
  if (serviceSelectors !== undefined && !serviceSelectors.some((each) => selects(each, labels))) {
    return notPermitted(`pool "${pool.name}" is only for ${describeServices(pool.rules)}`);
  }
  if (namespaceMatch === 'unknown') return unknownLabels(pool, namespace);
  if (namespaceMatch === 'yes') return undefined;
  for (const confining of pools.confiningPools) {
    const isConfined = matchNamespace(confining, applicant);
    if (isConfined === 'unknown') return unknownLabels(confining, namespace);
    if (isConfined === 'yes') {
      return notPermitted(
        `pool "${pool.name}" is for all namespaces, but "${namespace}" can use only its own pools, because pool "${confining.name}" has confine = true`,
      );
    }
  }
  return undefined;
}

/** Whether the `service_selector` of any pool refers to the label. */
export function selectsByLabel(pools: readonly RestrictedPool[], label: string): boolean {
  return pools.some(({ restriction }) =>
    restriction?.serviceSelectors?.flat().some(({ key }) => key === label),
  );
}

const NO_LABELS: Labels = {};

/** Whether the Service's namespace may use the pool. `all`: every namespace may. `unknown`: its labels are not known yet. */
function matchNamespace(
  { restriction }: RestrictedPool,
  { service, namespaceLabels }: LabelledService,
): 'all' | 'yes' | 'no' | 'unknown' {
  const namespaces = restriction?.namespaces;
  if (namespaces === undefined) return 'all';
  if (namespaces.isNamed(service.namespace)) return 'yes';
  if (namespaces.selectors.length === 0) return 'no';
  if (namespaceLabels === undefined) return 'unknown';
  return namespaces.selectors.some((each) => selects(each, namespaceLabels)) ? 'yes' : 'no';
}

function notPermitted(reason: string): Refusal {
  return { code: 'pool-not-permitted', reason };
}

function unknownLabels(pool: RestrictedPool, namespace: string): Refusal {
  const reason = `pool "${pool.name}" may be for namespace "${namespace}", but the labels of that namespace are not known yet`;
  return { code: 'namespace-unknown', reason };
}

const MAX_LISTED_NAMESPACES = 8;

/** Describes a pool's restriction to namespaces and Services. Undefined if it has none. */
export function describeRestriction(rules: PoolRules | undefined): string | undefined {
  const parts = [describeNamespaces(rules), describeServices(rules)].filter((part) => part !== undefined);
  return parts.length === 0 ? undefined : parts.join(', limited to ');
}

function describeNamespaces(rules: PoolRules | undefined): string | undefined {
  const { namespaces = [], namespaceSelector } = rules ?? {};
  const more = namespaces.length > MAX_LISTED_NAMESPACES ? ', …' : '';
  const names = `namespaces ${namespaces.slice(0, MAX_LISTED_NAMESPACES).join(', ')}${more}`;
  const [only, another] = namespaces;
  if (namespaceSelector === undefined) {
    if (only === undefined) return undefined;
    return another === undefined && !isPattern(only) ? `namespace ${only}` : names;
  }
  const labels = `with the labels ${anyOfText(namespaceSelector)}`;
  return namespaces.length === 0 ? `namespaces ${labels}` : `${names} and those ${labels}`;
}

function describeServices(rules: PoolRules | undefined): string | undefined {
  const { serviceSelector } = rules ?? {};
  return serviceSelector && `Services with the labels ${anyOfText(serviceSelector)}`;
}
