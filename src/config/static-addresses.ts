import { parseIp } from '../lib/ip.ts';
import { field, type Places, type PoolProblem } from './pools.ts';
import { quote } from './problem.ts';

/** Finds missing and duplicate values in the unvalidated `[[address]]` tables. */
export function staticAddressProblems(tables: unknown, { key, place }: Places): readonly PoolProblem[] {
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
      const written = field(table, name);
      if (typeof written !== 'string') continue;
      const value = parseIp(written) ?? written;
      const path = ['address', index, name];
      const first = seen.get(value);
      if (first === undefined) seen.set(value, path);
      else {
        const expected = name === 'name' ? 'name' : 'address';
        const message = `expected a unique ${expected}, got ${quote(written)}, which is ${key(first)} on ${place(first)} too`;
        problems.push({ severity: 'error', path, message });
      }
    }
    return problems;
  });
}
