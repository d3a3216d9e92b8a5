import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CILIUM } from '../../../../src/cli/import/cilium.ts';
import { KUBE_VIP } from '../../../../src/cli/import/kube-vip.ts';
import { METALLB } from '../../../../src/cli/import/metallb.ts';
import { OPENELB } from '../../../../src/cli/import/openelb.ts';
import { PURELB } from '../../../../src/cli/import/purelb.ts';
import { imported } from './support/imports.ts';

const POOLS = [
  [METALLB, 'metallb.io/v1beta1', 'IPAddressPool', 'spec: {addresses: ["CIDR"]}'],
  [PURELB, 'purelb.io/v1', 'ServiceGroup', 'spec: {local: {v4pools: [{pool: "CIDR", subnet: "CIDR"}]}}'],
  [OPENELB, 'network.kubesphere.io/v1alpha2', 'Eip', 'spec: {address: "CIDR", protocol: layer2}'],
  [KUBE_VIP, 'v1', 'ConfigMap', 'data: {cidr-global: "CIDR"}'],
  [CILIUM, 'cilium.io/v2', 'CiliumLoadBalancerIPPool', 'spec: {blocks: [{cidr: "CIDR"}]}'],
] as const;

const node = (ip: string) =>
  `---\n{apiVersion: v1, kind: Node, metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: ${ip}}]}}\n`;

for (const [project, apiVersion, kind, body] of POOLS) {
  const convert = (cidr: string, more = '') =>
    imported(
      project,
      `apiVersion: ${apiVersion}\nkind: ${kind}\nmetadata: {name: a}\n${body.replaceAll('CIDR', cidr)}\n${more}`,
    );

  test(`lbctl import reads a prefix with host bits as ${project.title} does, and warns`, () => {
    for (const [cidr, meant, more] of [
      ['192.0.2.220/29', '192.0.2.216/29', ''],
      ['192.0.2.220/29', '192.0.2.216/29', node('192.0.2.11')],
      ['203.0.113.5/24', '203.0.113.0/24', node('192.0.2.11')],
    ] as const) {
      const { toml, leftovers } = convert(cidr, more);
      assert.equal(toml, convert(meant, more).toml);
      assert.match(leftovers, new RegExp(`^WARNING: .*: ${cidr} has host bits set, .* ${meant}$`, 'm'));
      assert.doesNotMatch(leftovers, /^ERROR/m);
    }
    for (const cidr of ['192.0.2.0/24', '192.0.2.240/32', '2001:DB8:0::/64'])
      assert.doesNotMatch(convert(cidr).leftovers, /host bits/);
  });

  test(`lbctl import refuses such a prefix of ${project.title} if it contains a node or a gateway`, () => {
    assert.match(
      convert('192.0.2.220/29', node('192.0.2.217')).leftovers,
      /^ERROR: .* contains 192\.0\.2\.217 \(Node n1\): write 192\.0\.2\.216\/29 .* 192\.0\.2\.220-192\.0\.2\.223$/m,
    );
    for (const more of ['', node('192.0.2.200')])
      assert.match(
        convert('192.0.2.20/27', more).leftovers,
        /^ERROR: .* 192\.0\.2\.1 \(probably a gateway\)/m,
      );
  });
}

test('lbctl import refuses a prefix with host bits that contains a BGP peer', () => {
  const { leftovers } = imported(
    METALLB,
    `{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: a}, spec: {addresses: [192.0.2.250/29]}}
---
{apiVersion: metallb.io/v1beta2, kind: BGPPeer, metadata: {name: tor}, spec: {myASN: 1, peerASN: 2, peerAddress: 192.0.2.254}}`,
  );
  assert.match(leftovers, /^ERROR: .* 192\.0\.2\.254 \(a BGP peer\)/m);
});
