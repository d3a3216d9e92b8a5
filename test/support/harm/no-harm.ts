import assert from 'node:assert/strict';
import { before, describe, test } from 'node:test';
import { ServiceManager } from '../stand-ins/service-manager.ts';
import { TIMINGS } from './configuration.ts';
import type { Case } from './matrix.ts';
import { nameOfPair, type Pair, runPair } from './pairs.ts';
import { NO_MATRIX, runCase } from './run-case.ts';
import { findingText, judge, lossesText } from './verdict.ts';

/** Unless a fault `isHarmless`, clients must lose something with the reactions off. Otherwise a broken lab would pass. If it is, the defaults must lose nothing. */
type Sample = Case & { readonly isHarmless?: true };

/** Defines a test for each case of the fault matrix, with patient timers. */
export function testNoHarm(samples: readonly Sample[]): void {
  describe('the defaults leave clients no worse off, and end the failures of new connections', {
    skip: NO_MATRIX,
  }, () => {
    before(() => ServiceManager.build());
    for (const sample of samples)
      test(`${sample.topology}/${sample.fault}`, async () => {
        const comparison = await runCase(sample, TIMINGS.patient);
        const [defaults, off] = [comparison.defaults, comparison.off].map(lossesText);
        const worse = judge(sample, comparison).filter(({ tradeOff }) => tradeOff === undefined);
        const report = [`lost with the defaults: ${defaults}`, `with the reactions off: ${off}`];
        const { slowRecoveries, probing } = comparison;
        const problems = [...worse.map(findingText), ...slowRecoveries, ...probing.falseAlarms];
        assert.equal(problems.length, 0, [...report, ...problems].join('\n'));
        if (sample.isHarmless) assert.equal(defaults, 'none');
        else assert.notEqual(off, 'none', 'the fault had no effect');
      });
  });
}

/** Defines a test for each pair, with patient timers. */
export function testPairs(pairs: readonly Pair[]): void {
  describe('an operation beside a silent fault leaves no VIP dead', { skip: NO_MATRIX }, () => {
    before(() => ServiceManager.build());
    for (const pair of pairs)
      test(nameOfPair(pair), async () => {
        const { outages, probing } = await runPair(pair, TIMINGS.patient);
        assert.deepEqual([...outages, ...probing.falseAlarms], []);
      });
  });
}
