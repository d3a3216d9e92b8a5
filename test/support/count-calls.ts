import { Session } from 'node:inspector/promises';

/**
 * Counts the calls of lbd's functions during `work`, callbacks included, with V8's coverage. Unlike a time, that measure of work is the
 * same on every machine. `path` selects the source files.
 */
export async function countCalls(work: () => unknown, path = '/src/'): Promise<number> {
  const session = new Session();
  session.connect();
  try {
    await session.post('Profiler.enable');
    await session.post('Profiler.startPreciseCoverage', { callCount: true });
    await work();
    const { result } = await session.post('Profiler.takePreciseCoverage');
    const functions = result.flatMap(({ url, functions }) => (url.includes(path) ? functions : []));
    return functions.reduce((sum, { ranges }) => sum + (ranges[0]?.count ?? 0), 0);
  } finally {
    session.disconnect();
  }
}
