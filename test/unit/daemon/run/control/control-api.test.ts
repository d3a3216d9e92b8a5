import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ControlRefusal } from '../../../../../src/daemon/messages/control-refusal.ts';
import { type ControlHandlers, controlApi } from '../../../../../src/daemon/run/control/control-api.ts';
import type { DrainStatus } from '../../../../../src/daemon/types.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';

const NONE = { version: 1, host: 'h1', start: '', next: 0, forgotten: 0, reachesMs: 0, events: [] } as const;

function apiWith(handlers: Partial<ControlHandlers>) {
  const unused = () => assert.fail('the test does not ask for this');
  return controlApi({
    status: unused,
    config: unused,
    readiness: unused,
    explain: unused,
    gossip: unused,
    drain: unused,
    rebalance: unused,
    drainStatus: unused,
    countConnections: unused,
    pools: unused,
    reassign: unused,
    reload: unused,
    bgp: unused,
    forget: unused,
    probeVip: unused,
    probeAddress: unused,
    events: unused,
    logger: SILENT_LOGGER,
    ...handlers,
  });
}

/** Asks for events, and returns what the host was asked for. */
function eventsAsked(query: string): readonly unknown[] {
  const asked: unknown[] = [];
  const events: ControlHandlers['events'] = (...what) => {
    asked.push(...what);
    return NONE;
  };
  apiWith({ events }).documents['/v1/events']?.(new URLSearchParams(query));
  return asked;
}

test('GET /v1/events accepts an IP address in any notation', () => {
  assert.deepEqual(eventsAsked('subject=2001:DB8:0:0::00a'), [0, '2001:db8::a']);
  assert.deepEqual(eventsAsked('after=7&subject=default/web'), [7, 'default/web']);
  assert.deepEqual(eventsAsked('subject='), [0, undefined]);
});

test('GET /v1/drain does not report 0 connections after a drain that may have reset them', async () => {
  const countOf = async (connections: number, connectionLoss?: string) => {
    const api = apiWith({
      drainStatus: () => ({
        drained: true,
        done: true,
        left: 0,
        unplaced: [],
        unplacedCount: 0,
        connectionLoss,
      }),
      countConnections: async () => ({ connections }),
    });
    const status = await api.documents['/v1/drain']?.(new URLSearchParams('connections'));
    return (status as DrainStatus).connections;
  };
  assert.deepEqual(
    [await countOf(0), await countOf(0, 'a filter'), await countOf(3, 'a filter')],
    [0, undefined, 3],
  );
});

test('GET /v1/events refuses an invalid event id', () => {
  for (const after of ['-1', 'x', '1e3', '9'.repeat(16)])
    assert.throws(() => eventsAsked(`after=${after}`), ControlRefusal);
});
