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

for (const [project, apiVersion, kind, body] of POOLS) {
  test(`lbctl import refuses a prefix of ${project.title} that has host bits`, () => {
    const convert = (cidr: string) =>
      imported(
        project,
        `apiVersion: ${apiVersion}\nkind: ${kind}\nmetadata: {name: a}\n${body.replaceAll('CIDR', cidr)}\n`,
      );
    const [host, network] = [convert('192.0.2.240/24'), convert('192.0.2.0/24')];
    assert.match(
      host.leftovers,
      /^ERROR: .*: 192\.0\.2\.240\/24 has host bits set: write 192\.0\.2\.0\/24 .* 192\.0\.2\.240-192\.0\.2\.255$/m,
    );
    for (const { leftovers } of [network, convert('192.0.2.240/32'), convert('2001:DB8:0::/64')])
      assert.doesNotMatch(leftovers, /host bits/);
  });
}
