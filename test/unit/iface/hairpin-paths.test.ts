import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hairpinPaths } from '../../../src/iface/hairpin-paths.ts';
import { buildHostView, hasLbdTag } from '../../../src/iface/host/nic-selection.ts';
import { describeTarget } from '../../../src/iface/io/source-routing-kernel.ts';
import { markedNics, markPaths, markRules, usedMarks } from '../../../src/iface/reply-marks.ts';
import { unknownGatewayText, wantedSourceRoutes } from '../../../src/iface/source-routing.ts';
import type { KernelRoute } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { defaultRoute, ETH0, kernelAddress, link } from '../../support/fake-host.ts';

const V4_ROUTE = defaultRoute(ETH0, '192.0.2.1' as Ip);

function pathsOf(routes: readonly KernelRoute[], gateways: string[] = [], peers: string[] = []) {
  const addresses = [
    kernelAddress(ETH0, '192.0.2.11' as Ip, 24, undefined, Number.POSITIVE_INFINITY),
    kernelAddress(ETH0, '2001:db8::11' as Ip, 64, undefined, Number.POSITIVE_INFINITY),
  ];
  const host = buildHostView(
    { links: [link(ETH0, 'eth0')], addresses, routes },
    { interfaces: [] },
    hasLbdTag,
  );
  return hairpinPaths([{ name: 'eth*', gateways: gateways as Ip[], peers: peers as Ip[] }], host, routes);
}

test('a hairpin path routes only marked packets to its subnet, and needs no src_valid_mark', () => {
  const paths = pathsOf([V4_ROUTE]);
  const rules = markRules(markPaths(paths, 0x7c, new Map()));
  assert.deepEqual(
    rules.map((rule) => describeTarget({ kind: 'add-rule', rule })),
    ['the rule to 192.0.2.0/24 fwmark 0x8/0x7c lookup 113000002'],
  );
  assert.deepEqual([...usedMarks(rules)], [['v4 8', 113_000_002]]);
  assert.deepEqual(wantedSourceRoutes(paths), {
    rules: [],
    routes: [{ table: 113_000_002, ifIndex: ETH0, gateway: '192.0.2.1' }],
  });
  assert.deepEqual(
    markedNics(
      paths,
      0x7c,
      { host: { nics: [] }, routes: [V4_ROUTE] },
      { isStrict: () => true, isOn: () => true },
    ),
    [],
  );
});

test("the routers of both families are the gateways and the BGP peers in the NIC's subnets", () => {
  const paths = pathsOf([V4_ROUTE], ['fe80::1'], ['192.0.2.2', '198.51.100.1']);
  const routers = ['192.0.2.1', 'fe80::1', '192.0.2.2'];
  assert.deepEqual(
    paths.map(({ hairpin }) => hairpin?.routers),
    [routers, routers],
  );
});

test('a NIC without any gateway gets a warning instead of rules', () => {
  const paths = pathsOf([]);
  assert.deepEqual(markPaths(paths, 0x7c, new Map()), []);
  assert.match(
    paths.map(unknownGatewayText).join(),
    /192\.0\.2\.0\/24, so replies go directly to clients there/,
  );
});
