import { parseIp } from '../lib/ip.ts';
import { field, type KeyLocator, type PoolProblem } from './pools.ts';
import { quote } from './problem.ts';

/** Finds missing and duplicate values in the unvalidated `[[address]]` tables. */
export function staticAddressProblems(
  tables: unknown,
  { key, locationOf }: KeyLocator,
): readonly PoolProblem[] {
  const list: readonly unknown[] = Array.isArray(tables) ? tables : [];
  const seen = new Map<unknown, readonly (string | number)[]>();
  return list.flatMap((table, index) => {
    const problems: PoolProblem[] = [];
    const [v4, v6] = [field(table, 'v4'), field(table, 'v6')];
    if (v4 === undefined && v6 === undefined) {
      const message = 'expected an address in v4 or v6, got none';
      problems.push({ severity: 'error', path: ['address', index], message });
    }
    if (field(table, 'spread') === true && field(table, 'check') === undefined) {
      const message =
        'expected "check" in the same table, got none: active-active applies to the port of the health check';
      problems.push({ severity: 'error', path: ['address', index, 'spread'], message });
    }
    for (const name of ['name', 'v4', 'v6']) {
      const text = field(table, name);
      if (typeof text !== 'string') continue;
      const value = parseIp(text) ?? text;
      const path = ['address', index, name];
      const firstPath = seen.get(value);
      if (firstPath === undefined) seen.set(value, path);
      else {
        const expected = name === 'name' ? 'name' : 'address';
        const message = `expected a unique ${expected}, got ${quote(text)}, which is ${key(firstPath)} on ${locationOf(firstPath)} too`;
        problems.push({ severity: 'error', path, message });
      }
    }
    return problems;
  });
}
