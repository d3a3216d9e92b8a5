import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Peer } from '../../../../src/election/peers.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import { whyProxyResets } from '../../../../src/features/keep-connections/proxy-resets.ts';

function drainOfH1(hosts: Readonly<Record<string, Peer['facts']>>, whyUnavailable?: string): string {
  const peers = Object.entries(hosts).map(([name, facts]) => ({
    name: name as MemberName,
    facts,
    isConfirmedDown: false,
  }));
  return whyProxyResets('cilium', peers, 'h1', whyUnavailable) ?? 'kept';
}

test('whyProxyResets() says why no host has the program, and does not advise a key', () => {
  const hosts = { h1: { hasCiliumProxy: true }, h2: { hasCiliumProxy: true } } as const;
  assert.match(drainOfH1(hosts, 'it needs Linux 6.6'), /unavailable: it needs Linux 6\.6$/);
  assert.match(drainOfH1(hosts), /eBPF program is off/);
  assert.doesNotMatch(drainOfH1(hosts), /enabled/);
});

test('whyProxyResets() names the nodes without the program, also where kube-proxy runs beside Cilium', () => {
  for (const node of [{ hasCiliumProxy: true }, {}] as const) {
    const hosts = { h1: { ...node, hasEbpfGate: true }, edge: { isNonNode: true } } as const;
    assert.match(drainOfH1({ ...hosts, h2: node }), /not in effect on h2$/);
    assert.equal(drainOfH1({ ...hosts, h2: hosts.h1 }), 'kept');
  }
});
