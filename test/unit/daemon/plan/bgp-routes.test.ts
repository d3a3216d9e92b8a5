import assert from 'node:assert/strict';
import { test } from 'node:test';
import { advertisableRoutes } from '../../../../src/bgp/routes.ts';
import { RouteInputCache, type RoutingInputs } from '../../../../src/daemon/plan/bgp-routes.ts';
import type { PlannedVip } from '../../../../src/daemon/plan/vip-plan.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { formatPrefix, type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { prefix } from '../../iface/routed-kernel.ts';
import { service } from '../../ipam/fixtures.ts';

const IP = '203.0.113.9' as Ip;

function readAll(routed: RouteInputCache, facts: RoutingInputs) {
  return routed.refresh(runAllSteps(routed.read(facts)), facts);
}

/** The route that routers get for one address, or why they get none. */
function told(
  address: Partial<PlannedVip> = {},
  facts: Partial<RoutingInputs> = {},
  policy: Service['externalTrafficPolicy'] = 'Cluster',
): string {
  const web = service('web', { externalTrafficPolicy: policy });
  const planned: PlannedVip = {
    ip: IP,
    services: [web.key],
    kind: 'virtual',
    route: prefix('203.0.113.9/32'),
    placement: 'here',
    reason: undefined,
    ...address,
  };
  const addresses = readAll(new RouteInputCache(), {
    addresses: [planned],
    services: new Map([[web.key, web]]),
    endpointsOf: () => ({ here: 2, anywhere: 5 }),
    isHeld: () => true,
    poolOf: () => 'public',
    advertisesLayer2: false,
    isLeaving: false,
    ...facts,
  });
  const [route] = advertisableRoutes(addresses).values();
  if (route === undefined) return 'no route';
  return (
    route.withholdReason ??
    `${formatPrefix(route.prefix)} of ${route.pool}, ${route.endpoints} endpoints here`
  );
}

test('routers get a route for a VIP that the kernel has and an endpoint serves', () => {
  assert.equal(told(), '203.0.113.9/32 of public, undefined endpoints here');
  assert.equal(told({}, {}, 'Local'), '203.0.113.9/32 of public, 2 endpoints here');
  assert.equal(told({}, { isHeld: () => false }), 'it is not on this host yet');
  assert.equal(told({}, { endpointsOf: () => ({ here: 0, anywhere: 0 }) }), 'no endpoint is ready');
  assert.equal(told({ placement: 'elsewhere', reason: 'no endpoint is here' }), 'no endpoint is here');
});

test('a VIP keeps its route while its endpoints are unknown', () => {
  const unknown = { placement: 'unknown', reason: 'it is not known yet which hosts have endpoints' } as const;
  assert.match(told(unknown, { endpointsOf: undefined }), /^203\.0\.113\.9\/32/);
});

test('a drained host keeps its routes for a while', () => {
  const drained = { placement: 'elsewhere', reason: 'this host is drained', isDrained: true } as const;
  assert.match(told(drained, { isLeaving: true }), /^203\.0\.113\.9\/32/);
  assert.equal(told(drained), 'this host is drained');
});

test('a layer 2 VIP has a route only when a rule asks for it, and only from its owner', () => {
  assert.equal(told({ kind: 'local' }), 'no route');
  assert.match(told({ kind: 'local' }, { advertisesLayer2: true }), /^203\.0\.113\.9\/32/);
  const elsewhere = told({ kind: 'local' }, { advertisesLayer2: true, isHeld: () => false });
  assert.equal(elsewhere, 'this host does not own it');
});

test('RouteInputCache reuses unchanged objects, and detects every change', () => {
  const [web, other] = [service('web', { externalTrafficPolicy: 'Local' }), service('other')];
  const addressOf = ({ key }: Service, ip: Ip, change: Partial<PlannedVip> = {}): PlannedVip => {
    const route = { network: ip, length: 32 };
    return { ip, services: [key], kind: 'virtual', route, placement: 'here', reason: undefined, ...change };
  };
  const second = addressOf(other, '203.0.113.10' as Ip);
  const endpoints = { here: 2, anywhere: 5 };
  const before: RoutingInputs = {
    addresses: [addressOf(web, IP), second],
    services: new Map([web, other].map((each) => [each.key, each])),
    endpointsOf: () => endpoints,
    isHeld: () => true,
    poolOf: () => 'public',
    advertisesLayer2: false,
    isLeaving: false,
  };
  const changed = (service: Partial<Service>) =>
    new Map([...before.services, [web.key, { ...web, ...service }]]);
  const same: readonly Partial<RoutingInputs>[] = [
    {},
    { services: changed({ resourceVersion: '7' }) },
    { addresses: before.addresses.map((each) => ({ ...each })) },
  ];
  const changes: readonly Partial<RoutingInputs>[] = [
    { services: changed({ externalTrafficPolicy: 'Cluster' }) },
    { services: changed({ createdAt: 7 }) },
    { endpointsOf: (key) => (key === web.key ? { here: 0, anywhere: 5 } : endpoints) },
    { endpointsOf: undefined },
    { isHeld: ({ ip }) => ip !== IP },
    { poolOf: (ip) => (ip === IP ? 'other' : 'public') },
    { addresses: [addressOf(web, IP, { placement: 'elsewhere' }), second] },
    { addresses: [addressOf(web, IP, { services: [web.key, other.key] }), second] },
    { addresses: [second] },
  ];
  for (const change of same) {
    const routed = new RouteInputCache();
    assert.equal(readAll(routed, before), readAll(routed, { ...before, ...change }));
  }
  for (const change of [
    { isHeld: ({ ip }) => ip !== IP },
    { isLeaving: true },
  ] satisfies Partial<RoutingInputs>[]) {
    const drained = {
      ...before,
      addresses: [addressOf(web, IP, { placement: 'elsewhere', isDrained: true }), second],
    };
    const routed = new RouteInputCache();
    const reading = runAllSteps(routed.read(drained));
    const then = routed.refresh(reading, drained);
    const now = routed.refresh(reading, { ...drained, ...change });
    assert.notDeepEqual(now, then, 'what this host has needs no new reading');
    assert.deepEqual(now, readAll(new RouteInputCache(), { ...drained, ...change }));
  }
  for (const change of changes) {
    const routed = new RouteInputCache();
    const then = readAll(routed, before);
    const now = readAll(routed, { ...before, ...change });
    assert.notEqual(now, then);
    assert.deepEqual(now, readAll(new RouteInputCache(), { ...before, ...change }));
    if (change.endpointsOf !== undefined || !('endpointsOf' in change)) assert.equal(now.at(-1), then.at(-1));
  }
});

test('for max_prefixes, an [[address]] ranks first, and a route that an old Service adds ranks last', () => {
  const routed = new RouteInputCache();
  const ranked = (
    change: Partial<Service>,
    ...vips: readonly (readonly [last: number, user: string, length?: number])[]
  ) => {
    const services = [service('old', { createdAt: 10, ...change }), service('new', { createdAt: 20 })];
    const addresses = readAll(routed, {
      addresses: vips.map(([last, user, length = 32]) => {
        const ip = `203.0.113.${last}` as Ip;
        return {
          ip,
          services: [user],
          kind: 'virtual',
          route: prefixOf(ip, length),
          placement: 'here',
          reason: undefined,
        };
      }),
      services: new Map(services.map((each) => [each.key, each])),
      endpointsOf: () => ({ here: 1, anywhere: 1 }),
      isHeld: () => true,
      poolOf: () => 'public',
      advertisesLayer2: false,
      isLeaving: false,
    });
    return addresses
      .toSorted((left, right) => left.createdAt - right.createdAt)
      .map(({ ip }) => Number(ip.split('.').at(-1)));
  };
  const others = [
    [101, 'default/new'],
    [102, 'api'],
  ] as const;
  assert.deepEqual(ranked({}, ...others, [1, 'default/old', 26]), [102, 1, 101]);
  assert.deepEqual(ranked({}, [2, 'default/old'], [1, 'default/old', 26], ...others), [102, 1, 101, 2]);
  const local = { externalTrafficPolicy: 'Local' } as const;
  assert.deepEqual(ranked(local, [2, 'default/old'], [1, 'default/old'], ...others), [102, 101, 2, 1]);
  // Back under the aggregate, and then out of it by an annotation, after another route has appeared.
  ranked({}, [1, 'default/old', 26], ...others);
  assert.equal(ranked({}, [1, 'default/old', 26], [103, 'default/new'], ...others).at(-1), 103);
  const choosing = { annotations: { 'lbd.io/prefer-nodes': 'fast' } };
  assert.equal(ranked(choosing, [1, 'default/old'], [103, 'default/new'], ...others).at(-1), 1);
});
