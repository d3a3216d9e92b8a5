import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Lbd } from '../test/support/lab/lab-lbd.ts';
import { median, sized } from './harness.ts';

/** Measures what lbd uses memory for, in MB of 10^6 bytes. */

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const IMPORT_ROUNDS = sized(5, 1);

export type Part = { readonly name: string; readonly mb: number };

/**
 * The parts of VmRSS: file pages from the kernel, anonymous pages from V8 and the kernel. V8's numbers come through the
 * debugger that SIGUSR1 opens. They are read after those of the kernel, and include a few 100 kB for the debugger itself.
 */
export async function partsOf(lbd: Lbd): Promise<readonly Part[]> {
  const resident = residentOf(lbd.pid);
  const heap = await heapOf(lbd);
  return [
    { name: "VmRSS: the executable's machine code", mb: resident.code },
    { name: "VmRSS: the executable's constants, V8's snapshot and the bundle", mb: resident.constants },
    { name: 'VmRSS: libraries', mb: resident.libraries },
    { name: "RssAnon: V8's heap", mb: heap.physical },
    { name: "RssAnon: V8's heap, in use", mb: heap.used },
    { name: "RssAnon: V8's heap, machine code of lbd", mb: heap.code },
    { name: 'RssAnon: buffers and other memory that JavaScript holds outside of it', mb: heap.external },
    { name: "RssAnon: malloc's heap of the main thread, with those buffers", mb: resident.malloc },
    {
      name: 'RssAnon: the rest (malloc of other threads and of large blocks, stacks, data of libraries)',
      mb: resident.anonymous - heap.physical - resident.malloc,
    },
  ];
}

type Resident = {
  readonly code: number;
  readonly constants: number;
  readonly libraries: number;
  readonly anonymous: number;
  /** The part of it from brk(2). */
  readonly malloc: number;
};

/** Resident pages by kind of mapping, from smaps (proc(5)). */
function residentOf(pid: number): Resident {
  const sums = { code: 0, constants: 0, libraries: 0, anonymous: 0, malloc: 0 };
  for (const mapping of readFileSync(`/proc/${pid}/smaps`, 'latin1').split(/^(?=[0-9a-f]+-[0-9a-f]+ )/m)) {
    const kibibytes = (key: string): number =>
      Number(new RegExp(`^${key}: +(\\d+) kB`, 'm').exec(mapping)?.[1] ?? 0);
    const [, permissions = '', file = ''] = /^\S+ (\S+) \S+ \S+ \d+ *(.*)/.exec(mapping) ?? [];
    const anonymous = kibibytes('Anonymous');
    const ofFile = kibibytes('Rss') - anonymous;
    const isExecutable = permissions.includes('x');
    sums.anonymous += anonymous;
    if (file === '[heap]') sums.malloc += anonymous;
    if (!file.endsWith('/lbd')) sums.libraries += ofFile;
    else if (isExecutable) sums.code += ofFile;
    else sums.constants += ofFile;
  }
  const megabytes = (kibibytes: number): number => (kibibytes * 1024) / 1e6;
  return {
    code: megabytes(sums.code),
    constants: megabytes(sums.constants),
    libraries: megabytes(sums.libraries),
    anonymous: megabytes(sums.anonymous),
    malloc: megabytes(sums.malloc),
  };
}

type Heap = {
  readonly physical: number;
  readonly used: number;
  readonly code: number;
  readonly external: number;
};

const QUESTION =
  '({ ...process.memoryUsage(), spaces: process.getBuiltinModule("node:v8").getHeapSpaceStatistics() })';

/**
 * A script that queries the debugger, whose port may not be open yet. It runs on lbd's host, because the port is on the
 * loopback interface.
 */
const ASK_DEBUGGER = `
  let targets;
  while (targets === undefined)
    targets = await fetch('http://127.0.0.1:9229/json/list').then((answer) => answer.json()).catch(() => undefined);
  const socket = new WebSocket(targets[0].webSocketDebuggerUrl);
  socket.onopen = () => socket.send(JSON.stringify({
    id: 1, method: 'Runtime.evaluate', params: { expression: process.argv[1], returnByValue: true },
  }));
  socket.onmessage = ({ data }) => { console.log(JSON.stringify(JSON.parse(data).result.result.value)); socket.close(); };`;

/** Resolves with the value of an expression in lbd's process, as JSON. */
async function evaluate(lbd: Lbd, expression: string): Promise<string> {
  process.kill(lbd.pid, 'SIGUSR1');
  const { stdout } = await lbd.host.run([
    process.execPath,
    ...['--input-type=module', '--eval', ASK_DEBUGGER, '--', expression],
  ]);
  return stdout;
}

const LIVE_HEAP = `
  process.getBuiltinModule('node:v8').setFlagsFromString('--expose-gc');
  process.getBuiltinModule('node:vm').runInNewContext('gc')();
  process.memoryUsage().heapUsed`;

/** V8's heap in use after a full garbage collection, which pauses lbd. */
export async function liveHeapMb(lbd: Lbd): Promise<number> {
  return Number(await evaluate(lbd, LIVE_HEAP)) / 1e6;
}

async function heapOf(lbd: Lbd): Promise<Heap> {
  const { external, spaces } = JSON.parse(await evaluate(lbd, QUESTION)) as ReturnType<
    typeof process.memoryUsage
  > & {
    readonly spaces: ReturnType<typeof import('node:v8').getHeapSpaceStatistics>;
  };
  const sum = (key: 'physical_space_size' | 'space_used_size', of: RegExp): number =>
    spaces.filter(({ space_name }) => of.test(space_name)).reduce((total, space) => total + space[key], 0) /
    1e6;
  return {
    physical: sum('physical_space_size', /(?:)/),
    used: sum('space_used_size', /(?:)/),
    code: sum('space_used_size', /^code_/),
    external: external / 1e6,
  };
}

/** Imported packages, and the module of lbd that imports each. */
const IMPORTS: readonly (readonly [what: string, entry: string])[] = [
  ['the command line (commander)', 'src/cli/program.ts'],
  ['the log (pino)', 'src/daemon/run/lifecycle/logger.ts'],
  ['the configuration (toml, zod, ip-address)', 'src/config/io/load.ts'],
  ['the API client (client-node, js-yaml)', 'src/kube/io/credentials/kubeconfig.ts'],
  ['the whole daemon', 'src/daemon/run/lifecycle/run.ts'],
];

const SAY_ANONYMOUS = `
  if (process.argv[1]) require(process.argv[1]);
  setTimeout(() => console.log(/^RssAnon:\\s+(\\d+)/m.exec(require('node:fs').readFileSync('/proc/self/status'))[1]), 100);`;

/**
 * Anonymous memory of Node without lbd, and what each import adds. Each measurement uses a new Node process with the flags
 * of the executable, but without its code cache. So the numbers include everything that V8 compiles, and the source text.
 */
export function partsOfImports(): readonly Part[] {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-memory-'));
  try {
    const bare = anonymousWith(undefined);
    const parts = IMPORTS.slice(0, sized(IMPORTS.length, 1)).map(([what, entry], index) => {
      const bundle = join(directory, `${index}.cjs`);
      execFileSync(process.execPath, ['scripts/build-sea.mjs', '--entry', entry, '--bundle', bundle], {
        cwd: ROOT,
      });
      return { name: `RssAnon: imports of ${what}`, mb: anonymousWith(bundle) - bare };
    });
    return [{ name: 'RssAnon: Node.js alone', mb: bare }, ...parts];
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function anonymousWith(bundle: string | undefined): number {
  const args = [
    '--max-semi-space-size=2',
    '--eval',
    SAY_ANONYMOUS,
    ...(bundle === undefined ? [] : [bundle]),
  ];
  const once = (): number =>
    (Number(execFileSync(process.execPath, args, { encoding: 'utf8' })) * 1024) / 1e6;
  return median(Array.from({ length: IMPORT_ROUNDS }, once));
}
