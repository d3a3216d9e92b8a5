import type { PoolRules } from '../config/types.ts';
import type { Service } from '../kube/types.ts';
import {
  anyOfText,
  checkedSelector,
  type LabelSelector,
  type Labels,
  selects,
} from '../lib/label-selector.ts';
import { isPattern, nameMatcher } from '../lib/text/glob.ts';
import type { Refusal } from './types.ts';

/** Decides which Services may get addresses of a pool. */

/** The Services that a pool is for, by its rules. Undefined parts apply to all. */
export type Audience = {
  /** Undefined: the pool has neither `namespaces` nor `namespace_selector`. */
  readonly namespaces:
    | { readonly isNamed: (namespace: string) => boolean; readonly selectors: readonly LabelSelector[] }
    | undefined;
  readonly serviceSelectors: readonly LabelSelector[] | undefined;
};

/** Undefined for a pool that is for all Services. */
export function audienceOf(rules: PoolRules | undefined): Audience | undefined {
  const { namespaces, namespaceSelector, serviceSelector } = rules ?? {};
  if (namespaces === undefined && namespaceSelector === undefined && serviceSelector === undefined)
    return undefined;
  const isForSome = namespaces !== undefined || namespaceSelector !== undefined;
  return {
    namespaces: isForSome
      ? { isNamed: nameMatcher(namespaces ?? []), selectors: (namespaceSelector ?? []).map(checkedSelector) }
      : undefined,
    serviceSelectors: serviceSelector?.map(checkedSelector),
  };
}

/** What this file reads of a pool. */
type PoolRead = {
  readonly name: string;
  readonly rules: PoolRules | undefined;
  readonly audience: Audience | undefined;
};

/** What the rules of pools go by. */
export type Applicant = {
  readonly service: Service;
  /** Undefined until lbd knows the namespace of the Service. */
  readonly namespaceLabels: Labels | undefined;
};

/** Why the Service may not get addresses of the pool; undefined when it may. */
export function audienceRefusal(
  pool: PoolRead,
  applicant: Applicant,
  pools: { readonly confining: readonly PoolRead[] },
): Refusal | undefined {
  const { namespace, labels = NO_LABELS } = applicant.service;
  const { serviceSelectors } = pool.audience ?? {};
  const isFor = isForNamespace(pool, applicant);
  if (isFor === 'no')
    return notPermitted(`pool "${pool.name}" is only for ${describeNamespaces(pool.rules)}`);
  if (serviceSelectors !== undefined && !serviceSelectors.some((each) => selects(each, labels))) {
    return notPermitted(`pool "${pool.name}" is only for ${describeServices(pool.rules)}`);
  }
  if (isFor === 'unknown') return unknownLabels(pool, namespace);
  if (isFor === 'yes') return undefined;
  for (const confining of pools.confining) {
    const isConfined = isForNamespace(confining, applicant);
    if (isConfined === 'unknown') return unknownLabels(confining, namespace);
    if (isConfined === 'yes') {
      return notPermitted(
        `pool "${pool.name}" is for all namespaces, but "${namespace}" can use only its own pools, because pool "${confining.name}" has confine = true`,
      );
    }
  }
  return undefined;
}

const NO_LABELS: Labels = {};

/** `all`: the pool does not distinguish namespaces. */
function isForNamespace(
  { audience }: PoolRead,
  { service, namespaceLabels }: Applicant,
): 'all' | 'yes' | 'no' | 'unknown' {
  const namespaces = audience?.namespaces;
  if (namespaces === undefined) return 'all';
  if (namespaces.isNamed(service.namespace)) return 'yes';
  if (namespaces.selectors.length === 0) return 'no';
  if (namespaceLabels === undefined) return 'unknown';
  return namespaces.selectors.some((each) => selects(each, namespaceLabels)) ? 'yes' : 'no';
}

function notPermitted(reason: string): Refusal {
  return { code: 'pool-not-permitted', reason };
}

function unknownLabels(pool: PoolRead, namespace: string): Refusal {
  const reason = `pool "${pool.name}" may be for namespace "${namespace}", but the labels of that namespace are not known yet`;
  return { code: 'namespace-unknown', reason };
}

const NAMES_SHOWN = 8;

/** The namespaces and Services that a pool is for, in words; undefined: all. */
export function describeAudience(rules: PoolRules | undefined): string | undefined {
  const parts = [describeNamespaces(rules), describeServices(rules)].filter((part) => part !== undefined);
  return parts.length === 0 ? undefined : parts.join(', limited to ');
}

function describeNamespaces(rules: PoolRules | undefined): string | undefined {
  const { namespaces = [], namespaceSelector } = rules ?? {};
  const more = namespaces.length > NAMES_SHOWN ? ', …' : '';
  const names = `namespaces ${namespaces.slice(0, NAMES_SHOWN).join(', ')}${more}`;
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
