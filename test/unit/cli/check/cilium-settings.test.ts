import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readCiliumSettings } from '../../../../src/cli/check/cilium-settings.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { serveAgentSocket } from '../../../support/agent-socket.ts';
import { agentResponses, DEFAULT_AGENT_SETTINGS } from '../../../support/stand-ins/cilium-agent.ts';

const NODE = { host: { isCiliumNode: true } } as const;

test('readCiliumSettings() reads nodePort.addresses, and keeps the other settings if it cannot', async (t) => {
  const both = ok([
    { network: '192.0.2.0', length: 24 },
    { network: 'fd00::', length: 64 },
  ]);
  for (const [responses, nodePortAddresses] of [
    [agentResponses(), ok([])],
    [agentResponses({ nodePortAddresses: '192.0.2.7/24,fd00::/64' }), both],
    [agentResponses({ nodePortAddresses: 'junk 10.0.0.0/99 192.0.2.0/24 fd00::/64' }), both],
    [{ ...agentResponses(), '/v1/debuginfo': {} }, fail('cilium-agent does not report it')],
    [
      { ...agentResponses(), '/v1/debuginfo': undefined },
      fail('cilium-agent answered /v1/debuginfo with HTTP status 403'),
    ],
  ] as const) {
    const { path } = await serveAgentSocket(t, responses);
    assert.deepEqual(
      await readCiliumSettings(NODE, path),
      ok({ ...DEFAULT_AGENT_SETTINGS, nodePortAddresses }),
    );
  }
});

test('readCiliumSettings() sends only the requests that it needs', async (t) => {
  const { path, requests } = await serveAgentSocket(t, agentResponses({ replacesKubeProxy: false }));
  assert.equal(await readCiliumSettings({ host: {} }, path), undefined);
  await readCiliumSettings(NODE, path);
  assert.deepEqual(requests, ['/v1/healthz', '/v1/config']);
});
