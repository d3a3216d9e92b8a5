import { quote } from '../../config/problem.ts';
import { parseToml } from '../../config/toml/syntax.ts';
import type { ConfigProblem } from '../../config/types.ts';
import { ignoredEntryText, missingEntryText } from '../../daemon/run/config-map/entries.ts';
import { CONFIG_KEY } from '../../kube/objects.ts';
import { DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { nearest } from '../../lib/text/suggest.ts';
import { isMapping } from '../import/leftovers.ts';
import { parseDocuments } from '../import/read.ts';
import { type YamlPlace, yamlPlaces } from './yaml-locations.ts';

/** Finds lbd's ConfigMap in a YAML manifest, and reports mistakes that would keep the hosts from reading it. Pure. */

export type Manifest = {
  /** The `lbd.toml` entry; absent if the manifest has no usable one. `name` is the ConfigMap's `namespace/name`. */
  readonly entry?: { readonly name: string; readonly text: string; readonly place: YamlPlace };
  readonly problems: readonly ConfigProblem[];
};

/** A YAML value with its position in the manifest. */
type Node = { readonly value: unknown; readonly place: YamlPlace };

type Report = {
  readonly problems: ConfigProblem[];
  add(severity: ConfigProblem['severity'], at: Node | undefined, key: string, message: string): void;
};

const FIELDS = ['apiVersion', 'kind', 'metadata', 'data', 'binaryData', 'immutable'];
/** The maximum number of kinds or names in one message. */
const MAX_LISTED = 10;
const LITERAL = `write "${CONFIG_KEY}: |"`;
/** Matches an `lbd.toml:` entry that lacks `|`, so that YAML tries to parse the TOML below it. */
const BARE_ENTRY = /^ *["']?lbd\.toml["']? *: *\n\s*[[#]/m;

/** True if the text looks like a JSON or YAML manifest instead of TOML. */
export function isManifest(text: string): boolean {
  return text.trimStart().startsWith('{') || /^ *["']?(?:kind|apiVersion|lbd\.toml)["']? *:/m.test(text);
}

/** Extracts the configuration from a manifest. `file` is for messages; `wanted` is the ConfigMap that this host reads, if known. */
export function readManifest(text: string, file: string, wanted: string | undefined): Manifest {
  const problems: ConfigProblem[] = [];
  const report: Report = {
    problems,
    add: (severity, at, key, message) =>
      void problems.push({ severity, file, line: at?.place.line, key, message }),
  };
  const documents = parseDocuments(text);
  if (!documents.ok) {
    const hint = BARE_ENTRY.test(text) ? `; ${LITERAL}` : '';
    report.add('error', undefined, '', `${documents.error}${hint}`);
    return { problems };
  }
  const objects = yamlPlaces(text).flatMap((place, index) =>
    objectsIn({ value: documents.value[index], place }),
  );
  const object = chooseObject(objects, wanted ?? DEFAULT_CONFIG_MAP, report);
  if (object === undefined) return { problems };
  checkFields(object, report);
  const name = checkName(object, wanted, report);
  const entry = checkEntries(object, report);
  return entry === undefined ? { problems } : { entry: { name, ...entry }, problems };
}

/** Returns the value of a mapping key. A missing key gets the position of its parent. */
function member({ value, place }: Node, key: string): Node {
  return {
    value: isMapping(value) ? value[key] : undefined,
    place: place.inner.get(key) ?? { line: place.line, inner: new Map() },
  };
}

function keysOf({ value }: Node): readonly string[] {
  return isMapping(value) ? Object.keys(value) : [];
}

function textOf({ value }: Node): string | undefined {
  return typeof value === 'string' && value !== '' ? value : undefined;
}

/** Unwraps the items of a List, as `kubectl get` prints it. Returns any other object as is. */
function objectsIn(node: Node): readonly Node[] {
  const { value, place } = member(node, 'items');
  if (!Array.isArray(value)) return [node];
  return value.map((item: unknown, index) => ({ value: item, place: place.inner.get(index) ?? place }));
}

function nameOf(object: Node, wanted: string): string {
  const metadata = member(object, 'metadata');
  const [namespace, name] = wanted.split('/');
  return `${textOf(member(metadata, 'namespace')) ?? namespace}/${textOf(member(metadata, 'name')) ?? name}`;
}

/** Picks the ConfigMap with the wanted name, or else the one with an `lbd.toml` entry, or else the only one. */
function chooseObject(objects: readonly Node[], wanted: string, report: Report): Node | undefined {
  const all = objects.filter((object) => member(object, 'kind').value === 'ConfigMap');
  const withEntry = all.filter((object) => keysOf(member(object, 'data')).includes(CONFIG_KEY));
  const named = all.filter((object) => nameOf(object, wanted) === wanted);
  const candidates = [named, withEntry].find(({ length }) => length > 0) ?? all;
  const [chosen, second] = candidates;
  if (chosen === undefined) reportKinds(objects, report);
  else if (second !== undefined) {
    const names = candidates.slice(0, MAX_LISTED).map((object) => nameOf(object, wanted));
    report.add('error', second, '', `expected one ConfigMap ${wanted}, got ${names.join(', ')}`);
  } else {
    for (const other of withEntry.filter((object) => object !== chosen))
      report.add('warning', other, '', `${nameOf(other, wanted)} is not checked, only ${wanted}`);
    return chosen;
  }
  return undefined;
}

function reportKinds(objects: readonly Node[], report: Report): void {
  const kinds = objects.map((object) => member(object, 'kind'));
  const names = [...new Set(kinds.flatMap((kind) => textOf(kind) ?? []))];
  const misspelt = kinds.find((kind) => nearest(textOf(kind) ?? '', ['ConfigMap']) !== undefined);
  const got = names.slice(0, MAX_LISTED).map(quote).join(', ') || 'none';
  const hint = names.includes('Kustomization') ? '; check the output of "kubectl kustomize" instead' : '';
  report.add('error', misspelt ?? kinds[0], 'kind', `expected "ConfigMap", got ${got}${hint}`);
}

function checkFields(object: Node, report: Report): void {
  const version = member(object, 'apiVersion');
  if (version.value !== 'v1')
    report.add('error', version, 'apiVersion', `expected "v1", got ${shown(textOf(version))}`);
  for (const key of keysOf(object).filter((each) => !FIELDS.includes(each))) {
    const meant = key === 'stringData' ? 'data' : nearest(key, FIELDS);
    const remedy = meant === undefined ? 'entries must be indented under "data"' : `did you mean "${meant}"?`;
    report.add('warning', member(object, key), '', `a ConfigMap has no field ${quote(key)}; ${remedy}`);
  }
}

function shown(text: string | undefined): string {
  return text === undefined ? 'none' : quote(text);
}

/** Checks the ConfigMap's namespace and name, and returns `namespace/name`. */
function checkName(object: Node, wanted: string | undefined, report: Report): string {
  const metadata = member(object, 'metadata');
  const expected = wanted ?? DEFAULT_CONFIG_MAP;
  const [namespace = '', name = ''] = expected.split('/');
  for (const [key, part] of Object.entries({ namespace, name })) {
    const node = member(metadata, key);
    const got = textOf(node);
    const mismatch = `expected ${quote(part)}, got ${shown(got)}`;
    if (key === 'namespace' && got === undefined) {
      const effect = '"kubectl apply" then uses the namespace of the current context, usually "default"';
      report.add('warning', node, 'metadata.namespace', `${mismatch}: ${effect}`);
    } else if (got === undefined) report.add('error', node, `metadata.${key}`, mismatch);
    else if (wanted !== undefined && got !== part)
      report.add(
        'error',
        node,
        `metadata.${key}`,
        `${mismatch}: this host reads ${wanted} (kubernetes.config_map)`,
      );
    else if (got !== part)
      report.add(
        'warning',
        node,
        `metadata.${key}`,
        `${mismatch}: another name needs a matching kubernetes.config_map, and "lbctl kubeconfig --config-map NAMESPACE/NAME" for the permission`,
      );
  }
  return nameOf(object, expected);
}

function checkEntries(
  object: Node,
  report: Report,
): { readonly text: string; readonly place: YamlPlace } | undefined {
  const [data, binary] = [member(object, 'data'), member(object, 'binaryData')];
  const others = [
    ...keysOf(data).flatMap((key) => (key === CONFIG_KEY ? [] : [{ key, node: member(data, key) }])),
    ...keysOf(binary).map((key) => ({ key: `binaryData.${key}`, node: member(binary, key) })),
  ].slice(0, MAX_LISTED);
  if (!keysOf(data).includes(CONFIG_KEY)) {
    report.add('error', others[0]?.node ?? data, '', missingEntryText(others.map(({ key }) => key)));
    return undefined;
  }
  for (const { key, node } of others) report.add('warning', node, '', ignoredEntryText(key));
  const entry = member(data, CONFIG_KEY);
  const { value: text, place } = entry;
  if (typeof text !== 'string') {
    report.add(
      'error',
      entry,
      CONFIG_KEY,
      `expected TOML as a string; ${LITERAL} and indent the TOML below it`,
    );
    return undefined;
  }
  if (place.isFolded === undefined) return { text, place };
  // Warn even if the folded text is valid TOML, because a comment then swallows the lines joined to it.
  const isBroken = !parseToml(text).ok;
  const cause = 'YAML joins the lines of this entry, because it uses ">", quotes or no block indicator';
  report.add(
    isBroken ? 'error' : 'warning',
    entry,
    CONFIG_KEY,
    `${cause}; ${LITERAL} to keep the line breaks`,
  );
  return isBroken ? undefined : { text, place };
}
