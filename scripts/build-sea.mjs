// Builds the single executable: build/lbd, and its other names build/lbctl and build/kubectl-lbd.
//
//   scripts/sea-main.cjs ───────────────────── --node --build-sea--> build/lbd
//   src/main.ts --esbuild--> build/lbd.cjs, V8's code cache for it ──┤ (assets)
//               --esbuild--> build/lbctl.cjs, and its cache ─────────┤
//                            build/native/lbd_sys.node, its SHA-256 ─┤
//                            src/daemon/run/status-page/page.html ───────┘
//
// build/lbctl.cjs has only the commands that ask lbd and print, because V8 takes longer to load more code.
//
// `--architecture arm64` builds for another processor on this machine, in build/arm64.
//
// The same input gives the same bytes. If the input is the same as in the last build, nothing is built.

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';
import { build } from 'esbuild';
import { replaceModules } from './bundle-replacements.mjs';
import { git } from './git.ts';
import { buildDirectory, crossTool, nodeFor, runNode } from './packages/cross.ts';
import { addPadding, removePadding } from './packages/segments.ts';
import { treeVersion } from './version.ts';

const ROOT = join(import.meta.dirname, '..');
const { values: options } = parseArgs({
  options: {
    /** The processor that the executable is for, as in `process.arch`. */
    architecture: { type: 'string', default: process.arch },
    // For measurements of the bundle: another entry point, another output path (then only the bundle is built), and a list
    // of the largest packages.
    entry: { type: 'string', default: 'src/main.ts' },
    bundle: { type: 'string' },
    weigh: { type: 'boolean', default: false },
  },
});
const BUILD = buildDirectory(options.architecture);
const ADDON = join(BUILD, 'native', 'lbd_sys.node');
const ADDON_HASH = join(BUILD, 'native', 'lbd_sys.sha256');
const STATUS_PAGE = join('src', 'daemon', 'run', 'status-page', 'page.html');
const MAIN = join('scripts', 'sea-main.cjs');
const SEGMENTS = join('scripts', 'packages', 'segments.ts');
const BUNDLE = join(BUILD, 'lbd.cjs');
const SHORT_BUNDLE = join(BUILD, 'lbctl.cjs');
const EXECUTABLE = join(BUILD, 'lbd');
const OTHER_NAMES = ['lbctl', 'kubectl-lbd'].map((name) => join(BUILD, name));
const STAMP = join(BUILD, 'lbd.stamp');

// V8 lets its heap grow to a multiple of the live data, which suits a server with a machine of its own. Anonymous memory
// after start with 1,000 Services: 109..120 MB with V8's defaults; 70..79 MB with semi-spaces of 4 MB; less with 2 MB and
// src/sys/tune-v8.ts. The young generation has its full size from the start, so that lbctl collects garbage less often.
const YOUNG_GENERATION = ['--min-semi-space-size=2', '--max-semi-space-size=2'];
// Short calls need a second mapping of V8's builtins. The code cache must be written with the same flags.
const CODE_FLAGS = ['--no-short-builtin-calls'];

process.chdir(ROOT);
mkdirSync(BUILD, { recursive: true });
const NODE = nodeFor(options.architecture);

/** Commands that need the configuration, the cluster or programs of the host: build/lbctl.cjs is without them. */
const LONG_COMMANDS =
  /^\.\.?\/(cli\/lbd|commands\/(kubeconfig|reload|show-config|uninstall)|(check|doctor|import|invite|key-rotation|setup|support-bundle|workstation)\/[\w-]+)\.ts$/;
const withoutLongCommands = {
  name: 'without-long-commands',
  setup(build) {
    build.onResolve({ filter: LONG_COMMANDS }, ({ path, kind }) =>
      kind === 'dynamic-import' ? { path, external: true } : undefined,
    );
  },
};

const bundled = await bundle(BUNDLE);
if (options.weigh) printWeights(bundled.metafile);
if (options.bundle !== undefined) {
  writeFileSync(options.bundle, bundled.code);
  process.exit();
}
const short = await bundle(SHORT_BUNDLE, [withoutLongCommands]);
const stamp = inputsHash([
  bundled.code,
  short.code,
  readFileSync(MAIN),
  checkedAddon(),
  readFileSync(STATUS_PAGE),
  readFileSync(import.meta.filename),
  nodeIdentity(),
]);
// Labs use the executable only if the stamp is newer than all sources, also after an edit that changes no byte of the bundle.
if (isBuilt(stamp)) utimesSync(STAMP, new Date(), new Date());
else buildExecutable(stamp);

/**
 * Bundles everything into one CommonJS file. In that format, a dynamic import() stays lazy: esbuild turns it into a
 * function that runs the module on first use.
 */
async function bundle(outfile, plugins = []) {
  const replacements = replaceModules();
  const result = await build({
    entryPoints: [options.entry],
    outfile,
    write: false,
    bundle: true,
    platform: 'node',
    format: 'cjs',
    target: 'node26',
    // With ASCII only, V8 stores the source with one byte per character.
    charset: 'ascii',
    minifyWhitespace: true,
    minifySyntax: true,
    legalComments: 'none',
    sourcemap: 'external',
    metafile: true,
    // The bundle contains the paths of modules. They must be the same when node_modules is a link.
    preserveSymlinks: true,
    logLevel: 'warning',
    define: {
      // CommonJS has no import.meta. Only the addon's loader uses it, and only outside of the single executable.
      'import.meta.url': '"file:///lbd.cjs"',
      __LBD_VERSION__: JSON.stringify(treeVersion()),
      __LBD_COMMIT__: JSON.stringify(commit()),
      __LBD_ADDON__: JSON.stringify(readFileSync(ADDON_HASH, 'utf8').slice(0, 12)),
    },
    plugins: [replacements.plugin, ...plugins],
  }).catch((error) => {
    // esbuild has already printed its errors with their lines. Do not print them again with a stack trace.
    if (error.errors === undefined) throw error;
    process.exit(1);
  });
  if (result.warnings.length > 0)
    throw new Error('build-sea: esbuild warned (above); a warning fails the build');
  replacements.check(Object.keys(result.metafile.inputs));
  const file = (suffix) => result.outputFiles.find((output) => output.path.endsWith(suffix)).contents;
  return { code: file('.cjs'), map: file('.map'), metafile: result.metafile };
}

/** The commit for `lbd version`: from $LBD_COMMIT, else from git, else unknown. */
function commit() {
  return process.env.LBD_COMMIT ?? git(['rev-parse', '--short=12', 'HEAD']) ?? 'unknown';
}

/** The addon. Checks that its hash file is from the same build: otherwise the executable would refuse to load the addon. */
function checkedAddon() {
  const addon = readFileSync(ADDON);
  const expected = readFileSync(ADDON_HASH, 'utf8').trim();
  const actual = createHash('sha256').update(addon).digest('hex');
  if (actual === expected) return addon;
  throw new Error(
    `build-sea: ${ADDON} has SHA-256 ${actual}, and ${ADDON_HASH} says ${expected}: run make clean`,
  );
}

function inputsHash(parts) {
  const hash = createHash('sha256');
  for (const part of parts) hash.update(createHash('sha256').update(part).digest());
  return hash.digest('hex');
}

function nodeIdentity() {
  const { size, mtimeMs } = statSync(NODE);
  return `${process.version} ${options.architecture} ${size} ${mtimeMs}`;
}

function isBuilt(stamp) {
  return (
    existsSync(EXECUTABLE) &&
    OTHER_NAMES.every((path) => existsSync(path)) &&
    existsSync(STAMP) &&
    readFileSync(STAMP, 'utf8') === stamp
  );
}

function buildExecutable(stamp) {
  rmSync(STAMP, { force: true });
  writeFileSync(`${BUNDLE}.map`, bundled.map);
  for (const [file, { code }] of [
    [BUNDLE, bundled],
    [SHORT_BUNDLE, short],
  ]) {
    // One function, as Node makes of a module. No line is added before the code, so the source map still fits.
    writeFileSync(file, `(function(require,module,__dirname){${Buffer.from(code)}\n})`);
    writeCodeCache(file, file === BUNDLE);
  }
  const output = `${EXECUTABLE}.new`;
  const config = join(BUILD, 'sea-config.json');
  // A relative path: the blob contains it, and must not depend on the place of the source tree.
  writeFileSync(
    config,
    JSON.stringify({
      main: MAIN,
      executable: strippedNode(),
      output,
      disableExperimentalSEAWarning: true,
      // Ignore NODE_OPTIONS: a user's environment must not change the code that root runs.
      execArgvExtension: 'none',
      execArgv: [...YOUNG_GENERATION, ...CODE_FLAGS],
      // scripts/sea-main.cjs asks for the bundles by these names.
      assets: {
        'build/lbd.cjs': BUNDLE,
        'build/lbd.cjs.cache': `${BUNDLE}.cache`,
        'build/lbctl.cjs': SHORT_BUNDLE,
        'build/lbctl.cjs.cache': `${SHORT_BUNDLE}.cache`,
        'lbd_sys.node': ADDON,
        'lbd_sys.sha256': ADDON_HASH,
        'status-page.html': STATUS_PAGE,
      },
    }),
  );
  execFileSync(process.execPath, ['--build-sea', config], {
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  if (options.architecture === 'arm64') removePadding(output);
  // Rename the finished file: a running lbd keeps the old one, and nobody sees an incomplete one.
  renameSync(output, EXECUTABLE);
  for (const path of OTHER_NAMES) {
    rmSync(path, { force: true });
    symlinkSync('lbd', path);
  }
  writeFileSync(STAMP, stamp);
  process.stderr.write(`build-sea: ${EXECUTABLE}, ${(statSync(EXECUTABLE).size / 1e6).toFixed(1)} MB\n`);
}

/**
 * Writes what V8 compiles of the file, so that the executable need not compile it. `isWhole`: also the functions in it, which V8
 * otherwise compiles at their first call. The daemon calls most of them: it is ready a fifth sooner. src/sys/collect-garbage.ts
 * drops the others after the start.
 */
function writeCodeCache(file, isWhole) {
  // V8 accepts a cache only with the flags that it had when the cache was written.
  const script = `
    const [, file] = process.argv;
    const { readFileSync, writeFileSync } = require('node:fs');
    const { setFlagsFromString } = require('node:v8');
    const { Script } = require('node:vm');
    const code = readFileSync(file, 'latin1');
    if (${isWhole}) setFlagsFromString('--no-lazy');
    const program = new Script(code, { filename: file });
    setFlagsFromString('--lazy');
    writeFileSync(file + '.cache', program.createCachedData());`;
  // The code cache contains V8's hash seed, so a fixed random seed gives the same bytes each time. --hash-seed or
  // --predictable would not work: V8 compares these flags before it accepts a cache, and would refuse it at each start.
  runNode(options.architecture, ['--random-seed=1', ...CODE_FLAGS, '--eval', script, file]);
}

/**
 * Node without its symbols, which is a fifth smaller. Strip before the injection: afterwards, strip would remove the
 * injected segment.
 */
function strippedNode() {
  // The padding is part of the cached file, and must match what removePadding() takes away.
  const inputs = [nodeIdentity(), readFileSync(SEGMENTS)];
  const path = join('.cache', `node-${inputsHash(inputs).slice(0, 16)}`);
  if (existsSync(path)) return path;
  mkdirSync(dirname(path), { recursive: true });
  execFileSync(crossTool(options.architecture, 'strip') ?? 'strip', ['-o', `${path}.new`, NODE], {
    stdio: 'inherit',
  });
  if (options.architecture === 'arm64') addPadding(`${path}.new`);
  renameSync(`${path}.new`, path);
  return path;
}

/** Prints the bytes that each package adds to the bundle, largest first. */
function printWeights(metafile) {
  const weights = new Map();
  const output = Object.values(metafile.outputs).find((candidate) => candidate.entryPoint !== undefined);
  for (const [path, { bytesInOutput }] of Object.entries(output.inputs)) {
    const name =
      /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? path.split('/').slice(0, 2).join('/');
    weights.set(name, (weights.get(name) ?? 0) + bytesInOutput);
  }
  for (const [name, bytes] of [...weights].sort((a, b) => b[1] - a[1]))
    console.log(String(bytes).padStart(9), name);
}
