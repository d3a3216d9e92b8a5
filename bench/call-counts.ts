import { readFileSync } from 'node:fs';
import type { Profiler } from 'node:inspector';
import { SourceMap } from 'node:module';
import { dirname, join } from 'node:path';
import type { Lbd } from '../test/support/lab/lab-lbd.ts';

/**
 * Counts the calls of lbd's functions with V8's coverage, through the debugger that SIGUSR1 opens. That needs no counter in lbd, so it
 * also works for a released version. V8 optimises no code meanwhile, so do not measure times in the same process.
 */

/** `file` is the path of the function's source in the repository. */
export type Calls = { readonly file: string; readonly name: string; readonly count: number };

/** Runs on lbd's host, because the debugger listens on loopback. It counts until it reads a line, and then prints the coverage. */
const COUNT_CALLS = `
  let targets;
  while (targets === undefined)
    targets = await fetch('http://127.0.0.1:9229/json/list').then((answer) => answer.json()).catch(() => undefined);
  const socket = new WebSocket(targets[0].webSocketDebuggerUrl);
  const ask = (method, params) => new Promise((resolve) => {
    socket.onmessage = ({ data }) => resolve(JSON.parse(data).result);
    socket.send(JSON.stringify({ id: 1, method, params }));
  });
  await new Promise((resolve) => (socket.onopen = resolve));
  await ask('Profiler.enable');
  await ask('Profiler.startPreciseCoverage', { callCount: true });
  // That stalls lbd, and its neighbours may react. Taking the coverage resets the counts.
  await new Promise((resolve) => setTimeout(resolve, 3_000));
  await ask('Profiler.takePreciseCoverage');
  console.log('counting');
  await new Promise((resolve) => process.stdin.once('data', resolve));
  const { result } = await ask('Profiler.takePreciseCoverage');
  console.log(JSON.stringify(result.find(({ url }) => url.endsWith('lbd.cjs')).functions));
  socket.close();`;

/** The calls that the daemons make during `work`. The bundle and its source map must be beside `binary`, as a build leaves them. */
export async function callsDuring(
  daemons: readonly Lbd[],
  binary: string,
  work: () => Promise<void>,
): Promise<readonly Calls[]> {
  const counters = await Promise.all(daemons.map(startCounter));
  await work();
  const functions = await Promise.all(counters.map((finish) => finish()));
  const fileAt = sourceFinder(join(dirname(binary), 'lbd.cjs'));
  return functions
    .flat()
    .flatMap(({ functionName: name, ranges: [whole] }) =>
      whole === undefined ? [] : [{ file: fileAt(whole.startOffset), name, count: whole.count }],
    );
}

async function startCounter(lbd: Lbd): Promise<() => Promise<readonly Profiler.FunctionCoverage[]>> {
  lbd.kill('SIGUSR1');
  const counter = await lbd.host.spawn([process.execPath, '--input-type=module', '--eval', COUNT_CALLS]);
  await counter.waitForLine(/^counting$/);
  return async () => {
    counter.write('\n');
    return JSON.parse(await counter.waitForLine(/^\[/));
  };
}

/** Returns a function that maps an offset in the bundle to its source file. */
function sourceFinder(bundle: string): (offset: number) => string {
  const code = readFileSync(bundle, 'latin1');
  const map = new SourceMap(JSON.parse(readFileSync(`${bundle}.map`, 'utf8')));
  // The source map does not know the function header that the build puts in front of the first line.
  const firstLine = code.indexOf('{') + 1;
  const lineStarts = [firstLine, ...code.matchAll(/\n/g).map(({ index }) => index + 1)];
  return (offset) => {
    const line = lineStarts.findLastIndex((start) => start <= offset);
    const entry = map.findEntry(line, offset - (lineStarts[line] ?? 0));
    return 'originalSource' in entry ? entry.originalSource.replace(/^(\.\.\/)+/, '') : '';
  };
}
