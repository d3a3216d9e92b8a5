import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_NEXT_HOPS, NextHops } from '../../../../src/iface/host/next-hops.ts';
import type { IfIndex, KernelRoute } from '../../../../src/iface/types.ts';
import { type Ip, parsePrefix } from '../../../../src/lib/ip.ts';

function route(destination: string, gateway: string, changes: Partial<KernelRoute> = {}): KernelRoute {
  const parsed = parsePrefix(destination);
  assert.ok(parsed.ok);
  const common = {
    family: 'v4',
    ifIndex: 1 as IfIndex,
    metric: 0,
    table: 254,
    protocol: 4,
    type: 1,
  } as const;
  return { ...common, destination: parsed.value, gateway: gateway as Ip, ...changes };
}

test('NextHops tracks the gateways of static routes, but not those of routing daemons or other tables', () => {
  const hops = new NextHops();
  hops.replace([
    route('0.0.0.0/0', '192.0.2.1', { protocol: 16 }),
    route('10.0.0.0/8', '192.0.2.2'),
    route('10.1.0.0/16', '192.0.2.2', { protocol: 3 }),
    route('10.2.0.0/16', '192.0.2.3', { protocol: 12 }),
    route('10.3.0.0/16', '192.0.2.4', { table: 100 }),
    { ...route('192.0.2.0/24', '192.0.2.5'), gateway: undefined },
  ]);
  assert.deepEqual([...hops.all], ['192.0.2.1', '192.0.2.2']);
  hops.applyNotification(route('10.1.0.0/16', '192.0.2.2', { protocol: 3 }), false);
  assert.deepEqual([...hops.all], ['192.0.2.1', '192.0.2.2'], 'another route has the same router');
  hops.applyNotification(route('10.0.0.0/8', '192.0.2.2'), false);
  hops.applyNotification(route('10.0.0.0/8', '192.0.2.9'), true);
  assert.deepEqual([...hops.all], ['192.0.2.1', '192.0.2.9']);
});

test('NextHops limits the number of routes whose gateways it tracks', () => {
  const hops = new NextHops();
  for (let index = 0; index < MAX_NEXT_HOPS + 9; index++)
    hops.applyNotification(
      route(`10.${index >> 8}.${index & 255}.0/24`, `192.${index >> 8}.2.${index & 255}`),
      true,
    );
  assert.equal(hops.all.size, MAX_NEXT_HOPS);
});

test("NextHops tracks routers behind flannel's VXLAN routes to any number of nodes", () => {
  const hops = new NextHops();
  const podSubnets = Array.from({ length: MAX_NEXT_HOPS }, (_, index) => `10.244.${index}.0`);
  hops.replace([
    ...podSubnets.map((ip) => route(`${ip}/24`, ip, { protocol: 3 })),
    route('172.16.0.0/12', '192.0.2.2'),
    route('192.0.2.3/32', '192.0.2.3'),
  ]);
  assert.deepEqual([...hops.all], ['192.0.2.2', '192.0.2.3']);
});

test('NextHops lists each next hop of routing daemons once', () => {
  const hops = new NextHops();
  const bird = { protocol: 12 };
  const routes = [
    route('10.0.0.0/16', '192.0.2.3', bird),
    route('10.1.0.0/16', '192.0.2.3', bird),
    route('10.2.0.0/16', '192.0.2.9'),
  ];
  assert.equal(hops.replace(routes), true);
  assert.deepEqual(hops.daemonHops, [{ gateway: '192.0.2.3', ifIndex: 1 }]);
  assert.equal(hops.replace(routes), false);
  const other = route('10.3.0.0/16', '192.0.2.3', { protocol: 186, ifIndex: 2 as IfIndex });
  assert.deepEqual([hops.applyNotification(other, true), hops.applyNotification(other, true)], [true, false]);
  assert.equal(hops.daemonHops.length, 2);
  assert.equal(hops.replace([other]), true);
  assert.deepEqual(hops.daemonHops, [{ gateway: '192.0.2.3', ifIndex: 2 }]);
});
