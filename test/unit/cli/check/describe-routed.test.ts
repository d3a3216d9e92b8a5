import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeAggregates, describeRouted } from '../../../../src/cli/check/describe-routed.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { EMPTY_HOST } from '../../../../src/iface/host/nic-selection.ts';
import { routedLinkMac } from '../../../../src/iface/routed/routed-link.ts';
import type { IfIndex, Link } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import type { ModuleState } from '../../../../src/sys/kernel-module.ts';

const POOL = '[[pool]]\nname = "a"\naddresses = ["203.0.113.0/24"]\n';

type Modules = { readonly dummy: ModuleState; readonly bridge: ModuleState };

const BOTH: Modules = { dummy: 'loadable', bridge: 'present' };

function remark(
  text: string,
  modules: Modules = BOTH,
  links: readonly Link[] = [],
  host = EMPTY_HOST,
): string | undefined {
  const parsed = parseConfig(text, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const { config } = parsed.value;
  const { remarks } = describeRouted(config, host, links, (type) => modules[type]);
  assert.ok(remarks.length < 2);
  return remarks[0] && `${remarks[0].severity}: ${remarks[0].text}`;
}

function link(kind: string | undefined, mac = routedLinkMac(undefined)): Link {
  const index = 9 as IfIndex;
  return { index, name: 'kube-lb0', kind, mac, flags: 0 } as unknown as Link;
}

test('describeRouted() names the link that lbd creates, and the command to run when the kernel cannot create it', () => {
  const run = 'run "modprobe dummy" (and add "dummy" to /etc/modules-load.d/ for the next boot)';
  assert.equal(remark(''), undefined, 'no address is virtual');
  assert.equal(remark(POOL), 'note: They use kube-lb0, a dummy interface that lbd creates when needed.');
  const without: Modules = { dummy: 'missing', bridge: 'present' };
  assert.equal(
    remark(POOL, without),
    `note: They use kube-lb0, a bridge without ports, because the kernel has no dummy module. To use a dummy, ${run}.`,
  );
  assert.equal(
    remark(`[virtual]\ntype = "dummy"\n${POOL}`, without),
    `error: lbd cannot create kube-lb0: the kernel has no dummy module; ${run}.`,
  );
  assert.equal(
    remark(`[virtual]\ntype = "bridge"\n${POOL}`, without),
    'note: They use kube-lb0, a bridge interface that lbd creates when needed.',
  );
  assert.equal(
    remark(POOL, { dummy: 'missing', bridge: 'missing' }),
    `error: lbd cannot create kube-lb0: the kernel has no dummy or bridge module; ${run}.`,
  );
});

test('describeRouted() names Cilium as the reason for a bridge', () => {
  const besideCilium = (links: readonly Link[], text = POOL) =>
    remark(text, BOTH, links, { ...EMPTY_HOST, isCiliumNode: true }) ?? '';
  assert.match(
    besideCilium([]),
    /a bridge interface that lbd creates when needed: Cilium would open NodePorts/,
  );
  assert.match(
    besideCilium([link('bridge')]),
    /a bridge interface that lbd created: Cilium would open NodePorts/,
  );
  assert.match(besideCilium([link('dummy')]), /a dummy .*replaces it with a bridge when it next has no VIP/);
  assert.match(
    besideCilium([], `[virtual]\nexternal_routing = true\n${POOL}`),
    /a dummy interface that lbd creates when needed\.$/,
  );
});

test('describeRouted() describes an existing link and whether lbd created it', () => {
  assert.equal(
    remark(POOL, BOTH, [link('dummy')]),
    'note: They use kube-lb0, a dummy interface that lbd created.',
  );
  assert.match(
    remark(POOL, BOTH, [link('bridge')]) ?? '',
    /^note: They use kube-lb0, a bridge interface that lbd created: the kernel had no dummy device .*modprobe dummy/,
  );
  assert.equal(
    remark(`[virtual]\ntype = "dummy"\n${POOL}`, BOTH, [link('bridge')]),
    'note: They use kube-lb0, a bridge interface that lbd will replace with a dummy.',
  );
  assert.match(
    remark(POOL, BOTH, [link('bridge', '02:00:00:00:00:01' as Mac)]) ?? '',
    /^error: kube-lb0 is a bridge that lbd did not create: remove it, or set/,
  );
});

test('describeRouted() warns about Calico before the link exists', () => {
  const parsed = parseConfig(POOL, 'f', { hostName: 'edge' });
  assert.ok(parsed.ok);
  const cali = { ...link('veth'), name: 'cali12d4a061371' };
  for (const [links, isCalicoNode] of [
    [[cali], false],
    [[], true],
  ] as const) {
    const { remarks } = describeRouted(
      parsed.value.config,
      EMPTY_HOST,
      links,
      (type) => BOTH[type],
      isCalicoNode,
    );
    assert.match(remarks[0]?.text ?? '', /^They use dummy-lb0, a dummy interface that lbd creates/);
    assert.equal(remarks[1]?.severity, 'warning');
    assert.match(remarks[1]?.text ?? '', /"dummy-lb0".*IP_AUTODETECTION_METHOD=kubernetes-internal-ip/);
  }
});

test('describeAggregates() lists aggregates that are not advertised whole, and those with excluded addresses', () => {
  const remarks = (pool: string, needed: readonly string[] = []) => {
    const parsed = parseConfig(`[[pool]]\nname = "a"\n${pool}`, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok, JSON.stringify(parsed));
    const needs = needed.map((ip) => ({ prefix: { network: ip as Ip, length: 32 }, why: 'the API server' }));
    const host = { ...EMPTY_HOST, signature: 'edge' };
    return describeAggregates(parsed.value.config, host, needs).remarks.map(
      (each) => `${each.severity}: ${each.text}`,
    );
  };
  const aggregate = 'aggregate = { v4 = 24 }';
  assert.deepEqual(remarks('addresses = ["203.0.113.0/24"]'), []);
  assert.deepEqual(remarks(`addresses = ["203.0.113.0/24"]\n${aggregate}`), []);
  assert.deepEqual(remarks(`addresses = ["203.0.113.1-203.0.113.254"]\n${aggregate}`), []);
  assert.deepEqual(
    remarks(`addresses = ["203.0.113.0/24"]\nexclude = ["203.0.113.0", "203.0.113.255"]\n${aggregate}`),
    [],
  );
  const parts = 'lbd advertises more specific routes, because the aggregate 203.0.113.0/24 of pool "a"';
  for (const range of ['203.0.113.0/28', '203.0.113.0/25'])
    assert.deepEqual(remarks(`addresses = ["${range}"]\n${aggregate}`), [
      `note: ${parts} contains addresses that are not in any pool. To advertise one route, put the whole aggregate in "addresses", and ` +
        'the addresses that Services must not get in "exclude".',
    ]);
  assert.deepEqual(remarks(`addresses = ["203.0.113.0/24"]\nexclude = ["203.0.113.9"]\n${aggregate}`), [
    'note: Routers also send packets for excluded addresses to the hosts, which drop them: 203.0.113.0/24 of pool "a". ' +
      'If a machine uses such an address without a more specific route, remove it from "addresses" instead.',
  ]);
  const inTheMiddle = remarks(`addresses = ["203.0.0.0/16"]\n${aggregate}`, ['203.0.113.250']);
  assert.equal(inTheMiddle.length, 1);
  assert.match(
    inTheMiddle[0] ?? '',
    /^warning: .* because the aggregate 203\.0\.113\.0\/24 of pool "a" contains 203\.0\.113\.250, the API server\./,
  );
});

test('describeRouted() reports that another link has the name as an alternative name', () => {
  const other = { ...link('bridge', '02:00:00:00:00:01' as Mac), name: 'br0', altNames: ['kube-lb0'] };
  assert.match(remark(POOL, BOTH, [other]) ?? '', /^error: kube-lb0 is an alternative name of br0: /);
});
