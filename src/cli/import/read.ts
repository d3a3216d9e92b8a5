/** Reads Kubernetes manifests as kubectl does: YAML or JSON, multiple documents, and List objects. */

import { isDeepStrictEqual } from 'node:util';
import {
  CORE_SCHEMA,
  defineScalarTag,
  floatCoreTag,
  intCoreTag,
  loadAll,
  mergeTag,
  NOT_RESOLVED,
} from 'js-yaml';
import { yamlProblem } from '../../kube/io/credentials/secret-yaml.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import type { Resource } from './types.ts';
import { type ImportWarnings, isMapping, labelsOf, titleOf, valueAt } from './warnings.ts';

/** The input limit of `lbctl import`: enough for a configuration plus several hundred Nodes, and small enough to parse in seconds. */
export const MAX_INPUT_BYTES = 16 << 20;
/** The limit on parsed YAML values, because aliases such as `*name` can expand a small text into any number of them. */
const MAX_VALUES = 2_000_000;
const MAX_ALIASES = 1_000;
const MAX_DEPTH = 100;
export const MAX_OBJECTS = 10_000;

export const HELM_ADVICE =
  'for Helm values, import the output of "helm template", or name no files to read the cluster';

/** A number that would lose digits, such as the label value `1.10` or the ASN `65000.000`, stays the text that was written. */
const EXACT_NUMBER_TAGS = [intCoreTag, floatCoreTag].map((tag) =>
  defineScalarTag(tag.tagName, {
    ...tag,
    resolve: (source, isExplicit, tagName) => {
      const value = tag.resolve(source, isExplicit, tagName);
      return isExplicit || String(value) === source ? value : NOT_RESOLVED;
    },
  }),
);
const YAML_SCHEMA = CORE_SCHEMA.withTags(mergeTag, ...EXACT_NUMBER_TAGS);

/** Parses all non-empty YAML documents. An error gives the problem and its line, but quotes no input, which may be secret. */
export function parseDocuments(text: string): Result<readonly unknown[], string> {
  let documents: readonly unknown[];
  const options = { schema: YAML_SCHEMA, maxDepth: MAX_DEPTH, maxAliases: MAX_ALIASES };
  try {
    documents = loadAll(separateJsonDocuments(text), options).filter((document) => document !== null);
  } catch (error) {
    return fail(`${yamlProblem(error, text)}${hintFor(text)}`);
  }
  if (countValues(documents, MAX_VALUES, 0) <= MAX_VALUES) return ok(documents);
  return fail(`expected at most ${MAX_VALUES} values and ${MAX_DEPTH} levels, got more through YAML aliases`);
}

/** Inserts `---` between concatenated JSON documents, so that the YAML parser accepts them. */
export function separateJsonDocuments(text: string): string {
  return text.trimStart().startsWith('{') ? text.replaceAll(/\}(\s*\n)[ \t]*\{/g, '}$1--- {') : text;
}

function hintFor(text: string): string {
  if (/\{\{(?:(?!\{\{).){0,1000}\}\}/.test(text))
    return '; is this a template? Use the output of "helm template"';
  if (/^[ \t]*```/m.test(text)) return '; delete the lines with "```", which are not YAML';
  const nbspAt = text.split('\n').findIndex((line) => /^ *(?:- +)?(?:[\w./-]+:)?\u00a0/.test(line));
  if (nbspAt >= 0) return `; line ${nbspAt + 1} has a no-break space (U+00A0): replace it with a space`;
  const [objects, separators] = [/^apiVersion:/gm, /^---/gm].map((line) => text.match(line)?.length ?? 0);
  return (objects ?? 0) > (separators ?? 0) + 1 ? '; separate documents by a line "---"' : '';
}

/** Counts the values in a parsed document, stopping just above `max`. Nesting deeper than `MAX_DEPTH` also returns more than `max`. */
function countValues(value: unknown, max: number, depth: number): number {
  if (typeof value !== 'object' || value === null) return 1;
  if (depth > MAX_DEPTH) return max + 1;
  let count = 1;
  for (const inner of Object.values(value)) {
    if (count > max) break;
    count += countValues(inner, max - count, depth + 1);
  }
  return count;
}

/** Extracts the Kubernetes objects from a file's documents, unwrapping lists. Anything else is an error if it may be a resource to import. */
export function resourcesIn(
  documents: readonly unknown[],
  file: string,
  warnings: ImportWarnings,
): readonly Resource[] {
  return documents.flatMap((document, index) => {
    const objects = objectsIn(document, {});
    const resources = objects.flatMap((object) => toResource(object) ?? []);
    if (resources.length < objects.length) {
      const text = 'expected Kubernetes objects, each with "kind" and "metadata.name"';
      const mayBeValues = isMapping(document) && document['apiVersion'] === undefined;
      const field = `document ${index + 1}`;
      const message = mayBeValues ? `${text}; ${HELM_ADVICE}` : text;
      if (objects.every((object) => toResource(object) !== undefined || isForOtherTool(object)))
        warnings.add(file, field, message);
      else warnings.error(file, field, message);
    }
    return resources;
  });
}

/** Whether this is what lies beside the resources in a repository: Helm values, a Kustomization or a hook without a fixed name. */
function isForOtherTool(object: unknown): boolean {
  if (!isMapping(object)) return false;
  const { kind, spec } = object;
  return kind === undefined
    ? spec === undefined
    : ['Kustomization', 'Component', 'Job'].includes(String(kind));
}

/** The fields that items inherit from a typed list such as IPAddressPoolList. */
type InheritedFields = { readonly apiVersion?: unknown; readonly kind?: string };

function objectsIn(value: unknown, inherited: InheritedFields): readonly unknown[] {
  if (!isMapping(value)) return [value];
  const { kind, apiVersion, items } = value;
  if (typeof kind !== 'string' || !kind.endsWith('List') || !Array.isArray(items))
    return [{ ...inherited, ...value }];
  const itemFields = kind === 'List' ? {} : { apiVersion, kind: kind.slice(0, -'List'.length) };
  return items.flatMap((item) => objectsIn(item, itemFields));
}

export function toResource(object: unknown): Resource | undefined {
  const { kind, apiVersion, metadata } = isMapping(object) ? object : {};
  const { name, namespace, labels, annotations } = isMapping(metadata) ? metadata : {};
  if (typeof kind !== 'string' || typeof name !== 'string') return undefined;
  const [group = '', version] = String(apiVersion).split('/');
  const type = version === undefined ? kind : `${group}/${kind}`;
  return {
    type,
    name,
    namespace: typeof namespace === 'string' ? namespace : '',
    labels: labelsOf(labels),
    annotations: labelsOf(annotations),
    body: object,
  };
}

/** Deduplicates objects. The last one wins, as with `kubectl apply`. */
export function lastOfEach(resources: readonly Resource[]): readonly Resource[] {
  return [...new Map(resources.map((resource) => [identityOf(resource), resource])).values()];
}

/** Reports the objects that `lastOfEach()` drops. That is an error if their settings are lost. */
export function reportRepeated(resources: readonly Resource[], warnings: ImportWarnings): void {
  const settingsOf = ({ labels, body }: Resource) => [
    labels,
    valueAt(body, ['spec']),
    valueAt(body, ['data']),
  ];
  for (const [first, ...others] of Map.groupBy(resources, identityOf).values()) {
    if (first === undefined || others.length === 0) continue;
    const text = 'appears more than once in the input';
    if (others.every((other) => isDeepStrictEqual(settingsOf(other), settingsOf(first))))
      warnings.add(titleOf(first), '', `${text}; only the last one is imported`);
    else warnings.error(titleOf(first), '', `${text}, with different settings: rename or delete one`);
  }
}

function identityOf({ type, namespace, name }: Resource): string {
  return `${type} ${namespace}/${name}`;
}
