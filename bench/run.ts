import { BENCHES } from './benches.ts';
import { Figures } from './harness.ts';

/**
 * Runs all benchmarks, or those given by name with their parts: `network` includes `network-policy`, `network-takeover` and
 * `network-v6`. Prints a JSON line for each figure, then a table. Exit status: 0 when all targets are met, 1 when one is
 * missed, 2 for an unknown name.
 */
const asked = process.argv.slice(2);
const names =
  asked.length === 0
    ? Object.keys(BENCHES)
    : asked.flatMap((only) => {
        const found = Object.keys(BENCHES).filter((name) => name === only || name.startsWith(`${only}-`));
        return found.length > 0 ? found : [only];
      });
/** The limit for a benchmark that sets none. With more rounds than usual it may take longer. */
const LONGEST_MIN = 10;
const figures = new Figures();
for (const name of names) {
  const load = BENCHES[name];
  if (load === undefined) {
    process.stderr.write(`no benchmark "${name}"; there are: ${Object.keys(BENCHES).join(', ')}\n`);
    process.exit(2);
  }
  const bench = await load();
  const startedMs = performance.now();
  await bench.run(figures);
  const value = (performance.now() - startedMs) / 60_000;
  const target =
    process.env['ROUNDS'] === undefined ? { atMost: bench.LONGEST_MIN ?? LONGEST_MIN } : undefined;
  figures.record({ bench: name, case: 'duration', value, unit: 'min', target, against: '' });
}
process.stdout.write(`\n${figures.table()}\n`);
process.exit(figures.allMet ? 0 : 1);
