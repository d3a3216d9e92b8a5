import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GossipFuzz } from '../../../support/fuzz/gossip-fuzz.ts';
import { IS_TEST_ALL } from '../../../support/level.ts';

const PACKETS = IS_TEST_ALL ? 20_000 : 5_000;

test('mutated packets neither crash the election nor fill its tables', () => {
  for (const seed of [1, 2, 3]) {
    const fuzz = new GossipFuzz(seed);
    fuzz.live(PACKETS);
    const { taken, sent, members, claims } = fuzz.result;
    assert.ok(taken > PACKETS / 10, `${taken} taken`);
    assert.ok(sent > PACKETS / 200, `${sent} sent`);
    assert.ok(members <= 4_096 && claims <= 65_536);
  }
});
