import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkEbpf, type EbpfFacts } from '../../../../src/cli/check/check-ebpf.ts';
import { renderReport } from '../../../../src/cli/check/check-report.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { AgentSettings } from '../../../../src/features/ebpf/agent-settings.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { DEFAULT_AGENT_SETTINGS } from '../../../support/stand-ins/cilium-agent.ts';

const POOL = '[[pool]]\naddresses = ["192.0.2.10"]\n';
const DEFAULT = `${POOL}[gossip]\nseeds = ["192.0.2.3"]\n`;
const OFF = `${DEFAULT}[ebpf]\nenabled = false\n`;
const ON = `${DEFAULT}[ebpf]\nenabled = true\n`;
const EMPTY = 'no errors\n';

const agent = (settings: Partial<AgentSettings>) => ({
  cilium: ok({ ...DEFAULT_AGENT_SETTINGS, ...settings }),
});

function report(toml: string, facts: Partial<EbpfFacts> = {}): string {
  const parsed = parseConfig(toml, 'f', { hostName: 'edge-1' });
  assert.ok(parsed.ok);
  return renderReport([
    checkEbpf(parsed.value.config, { ...agent({}), kernelRelease: '6.6.0', status: undefined, ...facts }),
  ]);
}

test('checkEbpf() says that the program is attached by default', () => {
  for (const facts of [{}, { kernelRelease: '6.12.9+deb13-amd64' }, { kernelRelease: '7.0-rc1' }])
    assert.match(report(DEFAULT, facts), /will attach its eBPF program to eth0/);
});

test('checkEbpf() says nothing where the program has no use, unless the key is true', () => {
  assert.equal(report(POOL), EMPTY);
  assert.equal(report(`${OFF}[dead_nodes]\nenabled = false\n[local]\nkeep_connections = false\n`), EMPTY);
  for (const facts of [
    { cilium: undefined },
    { cilium: fail('no socket') },
    agent({ replacesKubeProxy: false }),
  ])
    assert.deepEqual([report(DEFAULT, facts), report(OFF, facts)], [EMPTY, EMPTY]);
});

test('checkEbpf() says why the program is off and what that costs, without a warning or advice', () => {
  for (const [toml, facts, reason] of [
    [DEFAULT, { kernelRelease: '6.5.13' }, /needs Linux 6\.6, and this host runs 6\.5\.13.*a drain breaks/s],
    [DEFAULT, agent({ usesXdp: true }), /XDP/],
    [DEFAULT, agent({ hasHostFirewall: true }), /host firewall/],
    [DEFAULT, { status: { state: 'off', nics: [], reason: 'EPERM' } }, /is off: EPERM.*a drain breaks/s],
    [OFF, {}, /a drain breaks connections, and new connections/],
    [OFF, agent({ usesDsr: true, usesMaglev: true }), /Cilium itself keeps/],
  ] as const) {
    assert.match(report(toml, facts), reason);
    assert.doesNotMatch(report(toml, facts), /enabled|WARNING/);
  }
});

test('checkEbpf() predicts the effect of the key while lbd reports nothing', () => {
  assert.match(report(ON, agent({ hasHostFirewall: true })), /will attach its eBPF program to eth0/);
  assert.match(report(ON, { kernelRelease: '5.15.0' }), /WARNING: .*needs Linux 6\.6/);
  assert.match(report(ON, agent({ usesXdp: true })), /WARNING: .*XDP/);
  assert.match(report(ON, agent({ replacesKubeProxy: false })), /no effect/);
  assert.match(report(ON, { cilium: undefined }), /no effect/);
  assert.match(report(ON, { cilium: fail('no socket') }), /not checked: .*no socket/);
});

test('checkEbpf() prefers what the running lbd reports', () => {
  const nics = ['bond0'];
  assert.match(
    report(ON, { kernelRelease: '5.14.0', status: { state: 'attached', nics } }),
    /attached to bond0/,
  );
  assert.match(
    report(ON, { status: { state: 'unavailable', nics: [], reason: 'EPERM' } }),
    /WARNING: .*unavailable: EPERM/,
  );
  assert.match(report(OFF, { status: { state: 'detaching', nics } }), /stays on bond0/);
});
