import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { seededRandom } from '../../../src/lib/prng.ts';
import { DECODERS } from '../../support/fuzz/decoder-fuzz.ts';
import { mutated } from '../../support/fuzz/mutation.ts';
import { IS_TEST_ALL } from '../../support/level.ts';

const PACKETS = IS_TEST_ALL ? 20_000 : 5_000;

describe('mutated packets', () => {
  for (const { name, samples, start } of DECODERS) {
    test(`of ${name} are either accepted or refused, without any other error`, () => {
      const random = seededRandom(1);
      const take = start(random);
      let taken = 0;
      for (let count = 0; count < PACKETS; count++) taken += Number(take(mutated(samples, random)));
      assert.ok(taken > PACKETS / 10 && taken < PACKETS, `${taken} of ${PACKETS} taken`);
    });
  }
});
