/** Finds lbd's ConfigMap in a YAML manifest, and reports mistakes that would keep the hosts from reading it. Pure. */

import { quote } from '../../config/problem.ts';
import { skippedEntry } from '../../config/skipped-files.ts';
import { parseToml } from '../../config/toml/syntax.ts';
import type { ConfigProblem } from '../../config/types.ts';
import { missingEntryText } from '../../daemon/run/config-map/entries.ts';
import { CONFIG_KEY, configMapEntry } from '../../kube/objects.ts';
import { DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { closestMatch } from '../../lib/text/suggest.ts';
import { parseDocuments } from '../import/read.ts';
import { isMapping } from '../import/warnings.ts';
import { type YamlLocation, yamlLocations } from './yaml-locations.ts';

export type Manifest = {
  /** The `lbd.toml` entry; absent if the manifest has no usable one. `name` is the ConfigMap's `namespace/name`. */
  readonly entry?: { readonly name: string; readonly text: string; readonly location: YamlLocation };
  readonly problems: readonly ConfigProblem[];
};

type YamlNode = { readonly value: unknown; readonly location: YamlLocation };

type ProblemCollector = {
  readonly problems: ConfigProblem[];
  add(severity: ConfigProblem['severity'], node: YamlNode | undefined, key: string, message: string): void;
};

const CONFIG_MAP_FIELDS = ['apiVersion', 'kind', 'metadata', 'data', 'binaryData', 'immutable'];
const MAX_NAMES_SHOWN = 10;
const BLOCK_HINT = `write "${CONFIG_KEY}: |"`;
/** Matches an `lbd.toml:` entry that lacks `|`, so that YAML tries to parse the TOML below it. */
const ENTRY_WITHOUT_PIPE = /^ *["']?lbd\.toml["']? *: *\n\s*[[#]/m;

export function isManifest(text: string): boolean {
  return text.trimStart().startsWith('{') || /^ *["']?(?:kind|apiVersion|lbd\.toml)["']? *:/m.test(text);
}

/** Extracts `lbd.toml` from a ConfigMap manifest. `file` is for messages; `wantedName` is the `namespace/name` that this host reads. */
export function readManifest(text: string, file: string, wantedName: string | undefined): Manifest {
  const problems: ConfigProblem[] = [];
  const report: ProblemCollector = {
    problems,
    add: (severity, node, key, message) =>
      void problems.push({ severity, file, line: node?.location.line, key, message }),
  };
  const documents = parseDocuments(text);
  if (!documents.ok) {
    const hint = ENTRY_WITHOUT_PIPE.test(text) ? `; ${BLOCK_HINT}` : '';
    report.add('error', undefined, '', `${documents.error}${hint}`);
    return { problems };
  }
  const objects = yamlLocations(text).flatMap((location, index) =>
    objectsIn({ value: documents.value[index], location }),
  );
  const object = chooseObject(objects, wantedName ?? DEFAULT_CONFIG_MAP, report);
  if (object === undefined) return { problems };
  checkFields(object, report);
  const name = checkName(object, wantedName, report);
  const entry = checkEntries(object, report);
  return entry === undefined ? { problems } : { entry: { name, ...entry }, problems };
}

/** Returns the value and location of a key in a YAML mapping. A missing key gets the line of its parent. */
function childOf({ value, location }: YamlNode, key: string): YamlNode {
  return {
    value: isMapping(value) ? value[key] : undefined,
    location: location.children.get(key) ?? { line: location.line, children: new Map() },
  };
}

function keysOf({ value }: YamlNode): readonly string[] {
  return isMapping(value) ? Object.keys(value) : [];
}

function textOf({ value }: YamlNode): string | undefined {
  return typeof value === 'string' && value !== '' ? value : undefined;
}

/** Unwraps the items of a List, as `kubectl get` prints it. Returns any other object as is. */
function objectsIn(node: YamlNode): readonly YamlNode[] {
  const { value, location } = childOf(node, 'items');
  if (!Array.isArray(value)) return [node];
  return value.map((item: unknown, index) => ({
    value: item,
    location: location.children.get(index) ?? location,
  }));
}

function nameOf(object: YamlNode, wantedName: string): string {
  const metadata = childOf(object, 'metadata');
  const [namespace, name] = wantedName.split('/');
  return `${textOf(childOf(metadata, 'namespace')) ?? namespace}/${textOf(childOf(metadata, 'name')) ?? name}`;
}

/** Picks the ConfigMap with the wanted name, or else the one with an `lbd.toml` entry, or else the only one. */
function chooseObject(
  objects: readonly YamlNode[],
  wantedName: string,
  report: ProblemCollector,
): YamlNode | undefined {
  const configMaps = objects.filter((object) => childOf(object, 'kind').value === 'ConfigMap');
  const withEntry = configMaps.filter((object) => keysOf(childOf(object, 'data')).includes(CONFIG_KEY));
  const withWantedName = configMaps.filter((object) => nameOf(object, wantedName) === wantedName);
  const candidates = [withWantedName, withEntry].find(({ length }) => length > 0) ?? configMaps;
  const [chosen, second] = candidates;
  if (chosen === undefined) reportKinds(objects, report);
  else if (second !== undefined) {
    const names = candidates.slice(0, MAX_NAMES_SHOWN).map((object) => nameOf(object, wantedName));
    report.add('error', second, '', `expected one ConfigMap ${wantedName}, got ${names.join(', ')}`);
  } else {
    for (const other of withEntry.filter((object) => object !== chosen))
      report.add('warning', other, '', `${nameOf(other, wantedName)} is not checked, only ${wantedName}`);
    return chosen;
  }
  return undefined;
}

function reportKinds(objects: readonly YamlNode[], report: ProblemCollector): void {
  const kinds = objects.map((object) => childOf(object, 'kind'));
  const names = [...new Set(kinds.flatMap((kind) => textOf(kind) ?? []))];
  const misspelt = kinds.find((kind) => closestMatch(textOf(kind) ?? '', ['ConfigMap']) !== undefined);
  const actual = names.slice(0, MAX_NAMES_SHOWN).map(quote).join(', ') || 'none';
  const hint = names.includes('Kustomization') ? '; check the output of "kubectl kustomize" instead' : '';
  report.add('error', misspelt ?? kinds[0], 'kind', `expected "ConfigMap", got ${actual}${hint}`);
}

function checkFields(object: YamlNode, report: ProblemCollector): void {
  const version = childOf(object, 'apiVersion');
  if (version.value !== 'v1')
    report.add('error', version, 'apiVersion', `expected "v1", got ${quoteOrNone(textOf(version))}`);
  for (const key of keysOf(object).filter((each) => !CONFIG_MAP_FIELDS.includes(each))) {
    const suggestion = key === 'stringData' ? 'data' : closestMatch(key, CONFIG_MAP_FIELDS);
    const remedy =
      suggestion === undefined ? 'entries must be indented under "data"' : `did you mean "${suggestion}"?`;
    report.add('error', childOf(object, key), '', `a ConfigMap has no field ${quote(key)}; ${remedy}`);
  }
}

function quoteOrNone(text: string | undefined): string {
  return text === undefined ? 'none' : quote(text);
}

/** Checks the ConfigMap's namespace and name, and returns `namespace/name`. */
function checkName(object: YamlNode, wantedName: string | undefined, report: ProblemCollector): string {
  const metadata = childOf(object, 'metadata');
  const expected = wantedName ?? DEFAULT_CONFIG_MAP;
  const [namespace = '', name = ''] = expected.split('/');
  for (const [key, expectedPart] of Object.entries({ namespace, name })) {
    const node = childOf(metadata, key);
    const actual = textOf(node);
    const mismatch = `expected ${quote(expectedPart)}, got ${quoteOrNone(actual)}`;
    if (key === 'namespace' && actual === undefined) {
      const effect = '"kubectl apply" then uses the namespace of the current context, usually "default"';
      report.add('warning', node, 'metadata.namespace', `${mismatch}: ${effect}`);
    } else if (actual === undefined) report.add('error', node, `metadata.${key}`, mismatch);
    else if (wantedName !== undefined && actual !== expectedPart)
      report.add(
        'error',
        node,
        `metadata.${key}`,
        `${mismatch}: this host reads ${wantedName} (kubernetes.config_map)`,
      );
    else if (actual !== expectedPart)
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
  object: YamlNode,
  report: ProblemCollector,
): { readonly text: string; readonly location: YamlLocation } | undefined {
  const data = childOf(object, 'data');
  const extras = (['data', 'binaryData'] as const)
    .flatMap((field) => {
      const entries = childOf(object, field);
      return keysOf(entries).map((key) => {
        const node = childOf(entries, key);
        return { node, ...configMapEntry(field, key, node.value) };
      });
    })
    .filter(({ name }) => name !== CONFIG_KEY)
    .slice(0, MAX_NAMES_SHOWN);
  if (!keysOf(data).includes(CONFIG_KEY)) {
    report.add('error', extras[0]?.node ?? data, '', missingEntryText(extras));
    return undefined;
  }
  for (const { node, ...extra } of extras) {
    const { severity, message } = skippedEntry('', extra);
    report.add(severity, node, '', message);
  }
  const entry = childOf(data, CONFIG_KEY);
  const { value: text, location } = entry;
  if (typeof text !== 'string') {
    report.add(
      'error',
      entry,
      CONFIG_KEY,
      `expected TOML as a string; ${BLOCK_HINT} and indent the TOML below it`,
    );
    return undefined;
  }
  if (location.isFolded === undefined) return { text, location };
  // YAML has joined the TOML into one line. That may still parse, but a `#` comment then hides everything after it.
  const isInvalidToml = !parseToml(text).ok;
  const cause = 'YAML joins the lines of this entry, because it uses ">", quotes or no block indicator';
  const message = `${cause}; ${BLOCK_HINT} to keep the line breaks`;
  report.add(isInvalidToml || text.includes('#') ? 'error' : 'warning', entry, CONFIG_KEY, message);
  return isInvalidToml ? undefined : { text, location };
}
