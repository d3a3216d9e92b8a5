import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../src/election/types.ts';
import { after, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf, SEGMENT } from './ownership-cluster.ts';

const NOW = instant(1_000);
const PEER = 'h1' as MemberName;

test('no heartbeat follows a farewell, even if one is due: it would cancel the announced restart', () => {
  const [running, stopping] = (
    [{ kind: 'time-passed' }, { kind: 'farewell', why: 'restarting' }] as const
  ).map((event) => {
    const election = oneElection({ meta: metaOf(0), now: NOW });
    const meta = metaOf(1);
    const peer = { kind: 'member', name: PEER, state: 'alive', incarnation: 1, meta } as const;
    const updates = [{ ...peer, by: undefined, failure: undefined }];
    const message = { kind: 'gossip', from: PEER, updates } as const;
    election.step(
      { kind: 'message', message, from: meta.endpoint, segment: SEGMENT, connectionId: undefined },
      NOW,
    );
    const effects = election.step(event, after(NOW, 60));
    return effects.flatMap((effect) => ('message' in effect ? effect.message.kind : []));
  });
  assert.ok(running?.includes('heartbeat'));
  assert.ok(stopping?.includes('farewell'));
  assert.ok(!stopping?.includes('heartbeat'));
});
