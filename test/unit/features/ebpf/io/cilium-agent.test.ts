import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { test } from 'node:test';
import { queryAgent } from '../../../../../src/features/ebpf/io/cilium-agent.ts';
import { ok } from '../../../../../src/lib/result.ts';
import { serveAgentSocket } from '../../../../support/agent-socket.ts';
import {
  agentResponses,
  agentStatus,
  DEFAULT_AGENT_SETTINGS,
} from '../../../../support/stand-ins/cilium-agent.ts';

async function errorAt(path: string): Promise<string> {
  const result = await queryAgent(path);
  assert.ok(!result.ok);
  return result.error;
}

test('queryAgent() reads each setting, and dumps no table without Envoy', async (t) => {
  for (const [key, value] of Object.entries(DEFAULT_AGENT_SETTINGS)) {
    if (typeof value !== 'boolean') continue;
    const settings = { ...DEFAULT_AGENT_SETTINGS, devices: ['bond0', 'bond0.7'], [key]: !value };
    const { path, requests } = await serveAgentSocket(t, agentResponses(settings));
    assert.deepEqual(await queryAgent(path), ok(settings));
    assert.deepEqual(requests, ['/v1/healthz', '/v1/config']);
  }
});

test("Envoy's Services are unknown unless the agent lists all of them", async (t) => {
  const old = { ...agentStatus(DEFAULT_AGENT_SETTINGS), cilium: { msg: '1.17.4 (v1.17.4-0a1b2c3d)' } };
  for (const [changes, envoyServices] of [
    [{}, ['shop/web']],
    [{ '/statedb/dump/ciliumenvoyconfigs': undefined }, 'unknown'],
    [{ '/statedb/dump/ciliumenvoyconfigs': {} }, 'unknown'],
    [{ '/v1/healthz': old }, 'unknown'],
  ] as const) {
    const { path } = await serveAgentSocket(t, {
      ...agentResponses({ envoyServices: ['shop/web'] }),
      ...changes,
    });
    assert.deepEqual(await queryAgent(path), ok({ ...DEFAULT_AGENT_SETTINGS, envoyServices }));
  }
});

test('queryAgent() says what is wrong with a response', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const cases: readonly (readonly [(response: ServerResponse) => unknown, RegExp])[] = [
    [(response) => response.writeHead(500).end(), /\/v1\/config with HTTP status 500$/],
    [(response) => response.end('\x1b[2J'), /with invalid JSON$/],
    [(response) => response.end(Buffer.alloc(17 * 2 ** 20)), /more than 16 MiB$/],
    [(response) => response.destroy(), /failed \(ECONNRESET\)$/],
    [() => t.mock.timers.runAll(), /did not answer within 3 s$/],
  ];
  for (const [respond, expected] of cases) {
    const { path } = await serveAgentSocket(t, { ...agentResponses(), '/v1/config': respond });
    assert.match(await errorAt(path), expected);
  }
});

test('queryAgent() distinguishes a missing socket from one without a listener', async (t) => {
  const path = `${(await serveAgentSocket(t, {})).path}.old`;
  assert.match(await errorAt(path), /does not exist$/);
  writeFileSync(path, '');
  assert.match(await errorAt(path), /is not listening/);
});
