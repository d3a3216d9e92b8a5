import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseAgentSettings, parseEnvoyServices } from '../../../../src/features/ebpf/agent-settings.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import {
  agentResponses,
  agentStatus,
  DEFAULT_AGENT_SETTINGS,
} from '../../../support/stand-ins/cilium-agent.ts';

const STATUS = agentStatus(DEFAULT_AGENT_SETTINGS);
const { '/v1/healthz': STARTING, '/v1/config': CONFIG } = agentResponses({ isStarting: true });

test('an incomplete status is an error, whichever probe is late', () => {
  const partial = ['kube-proxy-replacement', 'routing', 'host-firewall'].map((part) => ({
    ...STATUS,
    ...STARTING,
    [part]: undefined,
  }));
  for (const healthz of [STARTING, ...partial, {}, null, [], 'ok'])
    assert.deepEqual(parseAgentSettings(healthz, CONFIG), fail('cilium-agent is still starting'));
});

test('a kube-proxy replacement without devices is an error', () => {
  const healthz = agentStatus({ ...DEFAULT_AGENT_SETTINGS, devices: [] });
  assert.deepEqual(parseAgentSettings(healthz, CONFIG), fail('cilium-agent lists no network devices'));
});

test('an agent that has lost the API server still has settings', () => {
  const cilium = { state: 'Failure', msg: '1.20.0 (v1.20.0-0a1b2c3d)    Kubernetes service is not ready' };
  assert.deepEqual(parseAgentSettings({ ...STATUS, cilium }, CONFIG), ok(DEFAULT_AGENT_SETTINGS));
});

test('Cilium 1.15 has host-routing, and serves Services with enable-node-port', () => {
  const nodePort = { enabled: true, mode: 'Hybrid', algorithm: 'Random', acceleration: 'Disabled' };
  const healthz = {
    cilium: { state: 'Ok', msg: '1.15.1 (v1.15.1-0a1b2c3d)' },
    'host-firewall': { mode: 'Disabled' },
    'host-routing': { mode: 'Legacy' },
    'kube-proxy-replacement': { mode: 'False', deviceList: [{ name: 'eth0' }], features: { nodePort } },
  };
  assert.deepEqual(parseAgentSettings(healthz, CONFIG), ok({ ...DEFAULT_AGENT_SETTINGS, usesDsr: true }));
});

test('the host firewall is off only if the agent says so', () => {
  const parsed = ['Disabled', 'Enabled', 'Audit', undefined].map((mode) => {
    const settings = parseAgentSettings({ ...STATUS, 'host-firewall': { mode } }, CONFIG);
    return settings.ok && settings.value.hasHostFirewall;
  });
  assert.deepEqual(parsed, [false, true, 'unknown', 'unknown']);
});

test('values that a running agent omits fall on the cautious side', () => {
  const healthz = {
    cilium: STATUS.cilium,
    'kube-proxy-replacement': { mode: 'True', deviceList: [{ name: 'eth0' }] },
  };
  assert.deepEqual(
    parseAgentSettings(healthz, {}),
    ok({
      ...DEFAULT_AGENT_SETTINGS,
      usesXdp: true,
      usesDsr: true,
      usesBpfHostRouting: true,
      hasBpfMasquerading: true,
      hasHostFirewall: 'unknown',
      skipsConntrack: true,
      envoyServices: 'unknown',
    }),
  );
});

test("Envoy's Services are the redirected ones, not its backends", () => {
  const ciliumenvoyconfigs = [
    { Name: { Namespace: 'shop' }, Spec: { services: [{ name: 'web' }], backendServices: [{ name: 'db' }] } },
    { Name: { Namespace: '' }, Spec: { services: [{ name: 'api' }, { name: 'web', namespace: 'shop' }] } },
    { Name: { Namespace: 'shop' }, Spec: {} },
  ];
  assert.deepEqual(parseEnvoyServices({ ciliumenvoyconfigs }), ['default/api', 'shop/web']);
  assert.deepEqual(parseEnvoyServices({ ciliumenvoyconfigs: [] }), []);
  assert.equal(
    parseEnvoyServices({ ciliumenvoyconfigs: [...ciliumenvoyconfigs, 'marshalling error'] }),
    'unknown',
  );
});
