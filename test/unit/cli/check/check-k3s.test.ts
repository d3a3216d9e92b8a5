import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkK3s } from '../../../../src/cli/check/check-k3s.ts';
import { PROJECTS } from '../../../../src/cli/import/projects.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import { dmzHost, type HostCase } from '../../../support/dmz-host.ts';
import { convertDocuments } from '../import/support/imports.ts';
import { metallb } from '../import/support/objects.ts';

function k3sNode(args: string) {
  return {
    apiVersion: 'v1',
    kind: 'Node',
    metadata: { name: 'edge-1', annotations: { 'k3s.io/node-args': args } },
    status: { addresses: ['192.168.1.2', 'fd00::2'].map((address) => ({ type: 'InternalIP', address })) },
  };
}

const ON_ETH0 = k3sNode('["agent","--flannel-iface","eth0"]');
const ADVICE = /"node-ip: 192\.168\.1\.2,fd00::2"/;

test('nodeItem() finds the NIC from which k3s takes the node IP', () => {
  const nicOf = (json: string) => nodeItem(k3sNode(json))?.value?.k3sNodeIpNic;
  for (const [args, nic] of [
    ['--flannel-iface eth0', 'eth0'],
    ['--flannel-iface eth0 -flannel-iface=eth1', 'eth1'],
    ['--flannel-iface eth0 --node-external-ip 192.0.2.1', 'eth0'],
    ['--kubelet-arg --node-ip=192.0.2.1 --flannel-iface eth0', 'eth0'],
    ['--node-ip 192.0.2.1 --flannel-iface eth0', undefined],
    ['--flannel-iface eth0 -i=192.0.2.1', undefined],
    ['--flannel-iface', undefined],
    ['--disable servicelb', undefined],
  ] as const)
    assert.equal(nicOf(JSON.stringify(['server', ...args.split(' ')])), nic, args);
  for (const json of ['', '[', '{}', 'null', '[1,null]']) assert.equal(nicOf(json), undefined);
});

for (const [what, host, warns] of [
  ['a pool in the subnet of its NIC', { pool: '', onEth0: ['203.0.113.20/24'] }, true],
  [
    'a VIP network on its NIC',
    { pool: 'interfaces = ["eth0"]\nsubnets = ["203.0.113.0/27", "2001:db8:5::/64"]' },
    true,
  ],
  ['an [[address]] on its NIC', { pool: '[[address]]\nname = "api"\nv4 = "192.168.1.9"' }, true],
  ['routed VIPs', { pool: '' }, false],
  ['IPv6 VIPs', { pool: '', onEth0: ['192.168.1.2/24', '2001:db8:5::2/64'] }, false],
  ['a VIP network on another NIC', {}, false],
  [
    'another NIC in the same subnet',
    { pool: 'interfaces = ["eth1"]', onEth0: ['203.0.113.20/24'], onEth1: ['203.0.113.21/24'] },
    false,
  ],
] satisfies [string, HostCase, boolean][])
  test(`checkK3s() ${warns ? 'warns about' : 'accepts'} ${what}`, () => {
    const { config, observed } = dmzHost(host);
    const node = nodeItem(ON_ETH0)?.value;
    assert.ok(node);
    assert.match(checkK3s(config, observed.host, [node]).remarks[0]?.text ?? '', warns ? ADVICE : /^$/);
  });

test('the import gives the same warning if a pool may use the NIC', () => {
  const warns = (range: string, kind: string, spec = {}) =>
    convertDocuments(PROJECTS.metallb, [
      ON_ETH0,
      metallb('IPAddressPool', 'lan', { addresses: [range] }),
      metallb(kind, 'all', spec),
    ])
      .leftovers.split('\n')
      .some((line) => line.startsWith('WARNING: ') && ADVICE.test(line));
  assert.equal(warns('192.168.1.16/28', 'L2Advertisement'), true);
  assert.equal(warns('203.0.113.0/28', 'L2Advertisement', { interfaces: ['eth0'] }), true);
  assert.equal(warns('203.0.113.0/28', 'L2Advertisement', { interfaces: ['eth1'] }), false);
  assert.equal(warns('203.0.113.0/28', 'BGPAdvertisement'), false);
  assert.equal(warns('fd00::100/120', 'L2Advertisement'), false);
});
