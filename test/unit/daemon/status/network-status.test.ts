import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkRows } from '../../../../src/cli/render/render-networks.ts';
import { networkProblems } from '../../../../src/daemon/status/network-status.ts';
import type { NetworkStatus } from '../../../../src/daemon/types.ts';

const HEALTHY: NetworkStatus = {
  name: '203.0.113.0/29',
  family: 'v4',
  gateway: '203.0.113.1',
  interface: 'vlan50',
  state: 'gateway',
  silent: [],
  members: [{ name: 'h2', state: 'gateway' }],
};
const WITHOUT_NIC = { interface: undefined, state: 'absent', reason: 'no such NIC' } as const;
const otherIs = (state: NetworkStatus['members'][number]['state']) => ({ members: [{ name: 'h2', state }] });

for (const [situation, changes, code, text] of [
  ['a healthy network', {}],
  ['a host that has only just begun to probe', { state: 'silent' }],
  ['a host without the interface', WITHOUT_NIC],
  ['a gateway that only this host has just lost', { state: 'members', silent: ['gateway'] }],
  [
    'an interface that no host has',
    { ...WITHOUT_NIC, isOnNoHost: true },
    'network-missing',
    /^no host .*: no such NIC$/,
  ],
  ['too many networks', { state: 'absent', reason: 'no room' }, 'network-unreachable', /: no room$/],
  ['a NIC that is down', { state: 'down' }, 'network-unreachable', /: vlan50 is down$/],
  [
    'a gateway that only others reach',
    { state: 'unreachable' },
    'network-unreachable',
    /203\.0\.113\.1 answers other hosts/,
  ],
  [
    'members that only others reach',
    { state: 'unreachable', ...otherIs('members') },
    'network-unreachable',
    /reach each other/,
  ],
  ['another host that is unreachable', otherIs('unreachable'), 'network-unreachable', /^h2 ranks last/],
  [
    'a gateway that answers no host',
    { state: 'members', silent: ['gateway'], ...otherIs('members') },
    'network-silent',
    /answers no host/,
  ],
  [
    'two hosts that do not reach each other',
    { gateway: undefined, state: 'silent', silent: ['members'], ...otherIs('silent') },
    'network-silent',
    /cannot tell/,
  ],
] satisfies readonly (readonly [string, Partial<NetworkStatus>, string?, RegExp?])[]) {
  test(`networkProblems() reports ${code ?? 'nothing'} for ${situation}`, () => {
    const problems = networkProblems({ ...HEALTHY, ...changes }, { name: 'h1' });
    assert.deepEqual(
      problems.map((each) => each.code),
      code === undefined ? [] : [code],
    );
    assert.match(problems[0]?.text ?? '', text ?? /^$/);
  });
}

test('status says why a host without the interface serves no VIPs of a network', () => {
  assert.deepEqual(networkRows([{ ...HEALTHY, ...WITHOUT_NIC, name: 'pool "dmz"', family: 'v6' }]), [
    ['  VIP network', 'pool "dmz" (IPv6): not served here: no such NIC'],
  ]);
});
