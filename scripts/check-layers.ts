/**
 * Checks rules that tsc and biome cannot check: allowed imports between folders (docs/architecture.md), and what a pure core may
 * use. `node scripts/check-layers.ts` prints one finding per line; the exit status is 1 if there are any.
 *
 *   main > cli > daemon features > layer2-coordinator nft > config kube ipam iface election bgp health-checks > placement > sys > lib
 *   a subsystem, such as kube, imports of another only its types.ts
 *   no cycle of files in src, bench or scripts, not even of types
 *   placement, a subsystem, the layer2-coordinator and nft outside their io/ are pure cores: no node:* module, no sys, no clock, no randomness, no timer
 *   in the daemon: run > src/features > controllers > status > plan > state > messages > types.ts; plan and status are pure cores, too
 *   the daemon's evidence follows the rules of state
 *   only src/nft knows the kernel's registers and expressions; tables use its rule language
 *   an optional feature (src/features) is pure outside its io/ and feature.ts, and only run/features.ts imports it
 *   the daemon asks `Peers` about the hosts, and an optional feature imports only the listed files of the election
 *   the CLI imports only the daemon's files in cli-imports.ts
 */

import { globSync, readFileSync } from 'node:fs';
import { dirname, join, normalize } from 'node:path';
import { DAEMON_FOR_CLI } from './cli-imports.ts';
import { blank, type Import, importsOf } from './source-text.ts';

export type Finding = { readonly path: string; readonly line: number; readonly problem: string };

const SUBSYSTEMS = ['config', 'kube', 'ipam', 'iface', 'election', 'bgp', 'health-checks'];

/** Lowest first. A part may import the parts before it. All subsystems are in the same layer. */
const LAYERS: readonly (readonly string[])[] = [
  ['lib'],
  ['sys'],
  ['placement'],
  SUBSYSTEMS,
  ['layer2-coordinator', 'nft'],
  ['daemon'],
  ['cli'],
  ['main.ts'],
];

/** The folders of the daemon, lowest first. */
const DAEMON = ['types.ts', 'messages', 'state', 'plan', 'status', 'controllers', 'features', 'run'];
const DAEMON_CORES: ReadonlySet<string> = new Set(['plan', 'status']);

const FEATURE_LIST = 'src/daemon/run/features.ts';
/** The folders of src/features that the others build on. */
const SHARED_BY_FEATURES = ['common', 'keep-connections'];

/** The parts of src/nft below its rule language. */
const NFT_INTERNALS = ['src/nft/constants.ts', 'src/nft/expressions.ts'];

/** What an optional feature may import from src/election: the views, and functions that hold no state. A final `/` means a folder. */
const ELECTION_FOR_FEATURES = [
  'types.ts',
  'peers.ts',
  'election-view.ts',
  'attachments.ts',
  'segment-key.ts',
  'wire/capability.ts',
  'ownership/claims.ts',
  'ownership/port-blocks.ts',
];
/** These files define types that the views and `Changes` hand out. */
const ELECTION_TYPES_FOR_FEATURES = [
  'effects.ts',
  'wire/report-frame.ts',
  'ownership/eligibility.ts',
  'ownership/subnet-index.ts',
];

/** The election's internals, each with the folders of the daemon that may use it. */
const ELECTION_INTERNALS = [
  { pattern: /\bswim\b/g, folders: ['status/', 'controllers/gossip/'], instead: 'Peers' },
  { pattern: /(?<=\.)inspect(?=\(\))/g, folders: ['status/'], instead: 'an accessor of Ownership' },
];

/** Pure outside of their `io/` folders. */
const CORES: ReadonlySet<string> = new Set(['placement', ...SUBSYSTEMS, 'layer2-coordinator', 'nft']);

/** Where a package may be imported; one that is not here, anywhere above the cores. */
const PACKAGE_HOMES: Readonly<Record<string, readonly string[]>> = {
  '@kubernetes/client-node': ['src/kube/io/'],
  commander: ['src/cli/'],
  'ip-address': ['src/lib/'],
  pino: ['src/daemon/'],
  toml: ['src/config/'],
  zod: [
    'src/config/',
    'src/lib/',
    'src/bgp/',
    'src/election/io/',
    'src/iface/io/',
    'src/daemon/',
    'src/features/',
    'src/cli/key-rotation/',
  ],
};

/** Numbers under their kernel names: the only pure part of sys. */
const PURE_OF_SYS = ['src/sys/constants.ts'];

/** Globals that would make a pure core depend on more than its arguments. Properties with these names are allowed. */
const IMPURE = new RegExp(
  String.raw`(?<![.\w$])(?:Date\.now|new Date\b|performance(?=[.[])|Math\.random|crypto(?=[.[])|process(?=[.[])|` +
    String.raw`(?:setTimeout|setInterval|setImmediate|queueMicrotask|fetch)(?=\())`,
  'g',
);

/** @param path relative to the root of the tree, with `/`. */
export function checkFile(path: string, source: string): Finding[] {
  const text = blank(source);
  const findings: Finding[] = [];
  const report = (offset: number, problem: string): void => {
    findings.push({ path, line: lineAt(source, offset), problem });
  };
  for (const imported of importsOf(source, text)) {
    const problem = path.startsWith('src/') ? importProblem(path, imported) : undefined;
    if (problem !== undefined) report(imported.offset, problem);
  }
  if (!path.endsWith('.d.ts')) {
    for (const match of text.matchAll(/\bexport\s+default\b/g)) {
      report(match.index, 'a default export: export it by its name');
    }
  }
  for (const { pattern, folders, instead } of partOf(path) === 'daemon' ? ELECTION_INTERNALS : []) {
    if (isListed(path, 'src/daemon/', folders)) continue;
    for (const match of text.matchAll(pattern))
      report(match.index, `${match[0]} is only for ${folders.join(' and ')}: use ${instead}`);
  }
  if (isCore(path)) {
    for (const match of text.matchAll(IMPURE)) {
      report(match.index, `${match[0]} in a pure core: take it as an argument, or move this to io/`);
    }
  }
  return findings;
}

/** Finds cycles of imports, including imports of types. `sources` has the text of each file by its path. */
export function checkCycles(sources: ReadonlyMap<string, string>): Finding[] {
  const findings: Finding[] = [];
  const visited = new Set<string>();
  /** `chain`: the files from the first one to this one, each imported by the one before it. */
  const visit = (path: string, chain: readonly string[]): void => {
    visited.add(path);
    const source = sources.get(path) ?? '';
    for (const { specifier, offset } of importsOf(source, blank(source))) {
      if (!specifier.startsWith('.')) continue;
      const target = normalize(join(dirname(path), specifier));
      const start = chain.indexOf(target);
      if (start >= 0) {
        const cycle = [...chain.slice(start), target].join(' > ');
        findings.push({
          path,
          line: lineAt(source, offset),
          problem: `closes a cycle of imports: ${cycle}`,
        });
      } else if (!visited.has(target)) visit(target, [...chain, target]);
    }
  };
  for (const path of sources.keys()) if (!visited.has(path)) visit(path, [path]);
  return findings;
}

function importProblem(path: string, imported: Import): string | undefined {
  const { specifier } = imported;
  if (specifier.startsWith('.')) {
    const target = normalize(join(dirname(path), specifier));
    return target.startsWith('src/')
      ? relativeProblem(path, target, imported.typeOnly)
      : `imports ${target}, outside src`;
  }
  if (specifier.startsWith('node:')) {
    if (!isCore(path) || imported.typeOnly) return undefined;
    return `imports ${specifier} in a pure core: only files under its io/ may`;
  }
  return packageProblem(path, specifier);
}

function relativeProblem(path: string, target: string, typeOnly: boolean): string | undefined {
  const from = partOf(path);
  const to = partOf(target);
  if (from === 'daemon' && to === 'daemon') {
    const [own, other] = [folderOf(path), folderOf(target)];
    if (!DAEMON.includes(own)) return `is in no known folder of the daemon (${DAEMON.join(', ')})`;
    if (DAEMON.indexOf(other) > DAEMON.indexOf(own))
      return `imports ${target}: in the daemon, ${own} is below ${other}, and imports only go down`;
    const problem = other === 'features' ? optionalFeatureProblem(path, target) : undefined;
    if (problem !== undefined) return problem;
  }
  if (from !== 'nft' && NFT_INTERNALS.includes(target))
    return `imports ${target}: outside src/nft, write rules with its fields, statements and sets`;

  if (from === 'daemon' && folderOf(path) === 'features' && to === 'election') {
    const allowed = [...ELECTION_FOR_FEATURES, ...(typeOnly ? ELECTION_TYPES_FOR_FEATURES : [])];
    if (!isListed(target, 'src/election/', allowed))
      return `imports ${target}: an optional feature sees the election only through Peers and ElectionView`;
  }
  if (from === 'cli' && to === 'daemon' && !isListed(target, 'src/', DAEMON_FOR_CLI))
    return `imports ${target}, which scripts/cli-imports.ts does not list`;
  const [fromLayer, toLayer] = [layerOf(from), layerOf(to)];
  if (fromLayer < 0) return `is in no known part of src (${LAYERS.flat().join(', ')})`;
  if (toLayer < 0) return `imports ${target}, which is in no known part of src`;
  if (toLayer > fromLayer) return `imports ${target}: ${from} is below ${to}, and imports only go down`;
  if (toLayer === fromLayer && to !== from && target !== `src/${to}/types.ts`) {
    return `imports ${target}: of its sibling ${to}, ${from} may import only types.ts`;
  }
  if (!isCore(path) || typeOnly) return undefined;
  if (to === 'sys' && !PURE_OF_SYS.includes(target)) {
    return `imports ${target} in a pure core: only files under its io/ may (types by "import type")`;
  }
  if (target.startsWith(`src/${to}/io/`) || (from === 'daemon' && target.includes('/io/'))) {
    return `imports ${target} in a pure core, which must not import from an io/ folder (types by "import type")`;
  }
  return undefined;
}

/** Keeps each folder of src/features removable. `path` is in the daemon. */
function optionalFeatureProblem(path: string, target: string): string | undefined {
  const own = path.split('/')[2];
  const feature = target.split('/')[2] ?? '';
  const isAllowed =
    folderOf(path) === 'features'
      ? own === feature || SHARED_BY_FEATURES.includes(feature)
      : path === FEATURE_LIST || feature === 'dhcp';
  return isAllowed
    ? undefined
    : `imports ${target}: the daemon may use ${feature} only through ${FEATURE_LIST}`;
}

function packageProblem(path: string, specifier: string): string | undefined {
  const name = specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/');
  const homes = PACKAGE_HOMES[name];
  if (homes === undefined) {
    return isCore(path) ? `imports ${name} in a pure core: only files under its io/ may` : undefined;
  }
  if (homes.some((home) => path.startsWith(home))) return undefined;
  return `imports ${name}, which is allowed only in ${homes.join(' or ')}`;
}

/** `entries` are relative to `base`. One that ends with `/` covers a folder. */
function isListed(path: string, base: string, entries: readonly string[]): boolean {
  return entries.some((entry) =>
    entry.endsWith('/') ? path.startsWith(base + entry) : path === base + entry,
  );
}

/** The part of the tree a file under src belongs to: its directory, or a file's own name at the top. The features are part of the daemon. */
function partOf(path: string): string {
  const [top, part = ''] = path.split('/');
  if (top !== 'src') return '';
  return part === 'features' ? 'daemon' : part;
}

/** The entry of `DAEMON` whose rules apply to a file of the daemon. */
function folderOf(path: string): string {
  const [, part, folder = ''] = path.split('/');
  if (part === 'features') return part;
  return folder === 'evidence' ? 'state' : folder;
}

function layerOf(part: string): number {
  return LAYERS.findIndex((parts) => parts.includes(part));
}

function isCore(path: string): boolean {
  const [top, part, next] = path.split('/');
  if (top !== 'src' || part === undefined || next === undefined) return false;
  if (part === 'features') return !path.includes('/io/') && !path.endsWith('/feature.ts');
  return part === 'daemon' ? DAEMON_CORES.has(next) : CORES.has(part) && next !== 'io';
}

function lineAt(source: string, offset: number): number {
  return source.slice(0, offset).split('\n').length;
}

if (import.meta.main) {
  const root = join(import.meta.dirname, '..');
  const files = globSync('{src,test,bench,scripts}/**/*.ts', { cwd: root }).sort();
  const sources = new Map(files.map((path) => [path, readFileSync(join(root, path), 'utf8')]));
  const outsideTests = new Map([...sources].filter(([path]) => !path.startsWith('test/')));
  const findings = [...sources].flatMap(([path, source]) => checkFile(path, source));
  findings.push(...checkCycles(outsideTests));
  for (const { path, line, problem } of findings) console.error(`${path}:${line}: ${problem}`);
  if (findings.length > 0) process.exitCode = 1;
}
