import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import { healthyRevisions } from '../../../../../src/daemon/run/config-map/healthy-revisions.ts';

test('a routed VIP confirms no revision while a changed BGP peer is unproven', () => {
  const parsed = parseConfig('[[address]]\nname = "api"\nv4 = "192.0.2.1"\n', 'lbd.toml', { hostName: 'h1' });
  const table = (parsed.ok && parsed.value.config.addresses?.[0]) || assert.fail(JSON.stringify(parsed));
  const revisions = (isRouted: boolean, hasUnprovenPeer: boolean) => {
    const view = { election: undefined, states: new Map(), isHeld: () => false, isRouted: () => isRouted };
    return healthyRevisions(table, { ...view, hasUnprovenPeer }, 'new');
  };
  assert.deepEqual(revisions(true, true), []);
  assert.deepEqual(revisions(true, false), ['new']);
  assert.deepEqual(revisions(false, true), ['new']);
});
