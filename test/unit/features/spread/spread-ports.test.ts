import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Config } from '../../../../src/config/types.ts';
import { MAX_PORTS, MAX_SERVICE_PORTS } from '../../../../src/features/spread/messages.ts';
import {
  isSpreadAddress,
  SpreadCandidates,
  spreadPorts,
  spreadRefusals,
  spreadRequirements,
  testVipsOf,
} from '../../../../src/features/spread/spread-ports.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { configOf } from '../../../support/network-host.ts';
import { buildConfig, type ConfigChanges } from '../../builders/config.ts';
import { pool } from '../../ipam/fixtures.ts';

const IP = '10.0.0.200' as Ip;
const POOL = pool('lan', ['10.0.0.200-10.0.0.220']);

function config(local: boolean, ofPool?: boolean): Pick<Config, 'local' | 'pools'> {
  const pools = [ofPool === undefined ? POOL : { ...POOL, rules: { spread: ofPool } }];
  return buildConfig({ local: local ? { spread: true } : {}, pools });
}

/** An `[[address]]` at `IP`, with a health check on port 6443. */
function staticAddresses(spread: boolean) {
  const table = `[[address]]\nname = "api"\nv4 = "${IP}"\ncheck = "https://127.0.0.1:6443/readyz"\nspread = ${spread}`;
  return configOf(`[gossip]\n${table}`).addresses ?? assert.fail();
}

function service(more: Partial<Service> = {}): Service {
  const ports = [
    { protocol: 'TCP', port: 80 },
    { protocol: 'UDP', port: 53 },
  ];
  return { ports, annotations: {}, ingress: [{ ip: IP }], ...more } as unknown as Service;
}

function found(settings: Pick<Config, 'local' | 'pools'>, ...services: readonly Service[]) {
  const keys = services.map((_, index) => `default/s${index}`);
  const known = new Map(
    services.map((one, index) => [keys[index] as ServiceKey, { ...one, key: keys[index] as ServiceKey }]),
  );
  const candidates = new SpreadCandidates().among(
    [{ ip: IP, kind: 'local', services: keys }],
    known,
    settings,
  );
  return spreadPorts(candidates, known, settings).get(IP);
}

test('the annotation overrides the pool, and the pool overrides [local]', () => {
  const annotated = (spread: string) => service({ annotations: { 'lbd.io/spread': spread } });
  assert.equal(found(config(false), service()), undefined);
  assert.ok(found(config(true), service()));
  assert.equal(found(config(true, false), service()), undefined);
  assert.ok(found(config(false, true), service()));
  assert.ok(found(config(true, false), annotated('True')));
  assert.equal(found(config(true, true), annotated('false')), undefined);
  assert.ok(found(config(true), annotated('yes')), 'a word that lbd does not know changes nothing');
});

test('an ordinary VIP is no candidate, unless it is also an active-active [[address]]', () => {
  const vips = [{ ip: IP, kind: 'local', services: ['default/web'] }] as const;
  const known = new Map([['default/web' as ServiceKey, service()]]);
  assert.deepEqual(new SpreadCandidates().among(vips, known, config(false)), []);
  const addresses = staticAddresses(true);
  assert.deepEqual(new SpreadCandidates().among(vips, known, { ...config(false), addresses }), vips);
});

test('Services that share a VIP must all request spread', () => {
  const no = service({ annotations: { 'lbd.io/spread': 'false' } });
  assert.equal(found(config(true), service(), no), undefined);
  const other = service({ ports: [{ protocol: 'TCP', port: 443 }] });
  assert.equal(found(config(true), service(), other)?.length, 3);
});

test('a Service that joins several Local Services does not end active-active for them', () => {
  const local = (createdAt: number, spread?: string, namespace = 'default') =>
    service({
      createdAt,
      namespace,
      externalTrafficPolicy: 'Local',
      annotations: spread === undefined ? {} : { 'lbd.io/spread': spread },
      ports: [{ protocol: 'TCP', port: 80 + createdAt }],
    });
  const portsWith = (other: Service) =>
    found(config(false), other, local(1, 'true'), local(2, 'true'))?.length;
  assert.equal(portsWith(local(3)), 3);
  assert.equal(portsWith(local(3, 'false', 'guest')), 3);
  assert.equal(portsWith(local(3, 'false')), undefined, 'the first namespace can opt out');
  const ports = Array.from({ length: 5_000 }, (_, index) => ({ protocol: 'UDP', port: 10_000 + index }));
  assert.equal(
    portsWith({ ...local(3, 'true'), ports }),
    2,
    'the owner serves only the oversized Service alone',
  );
  assert.equal(portsWith(local(0)), undefined, 'newer Services cannot turn it on');
  assert.equal(found(config(false), local(1, 'true'), local(3)), undefined);
});

test('the owner serves a VIP alone with ipMode Proxy, and without gossip', () => {
  const ingress = [{ ip: IP, hostname: undefined, ipMode: 'Proxy' }];
  assert.equal(found(config(true), service({ ingress })), undefined);
  const why = (spread: boolean, one: Service, gossip?: ConfigChanges['gossip']) => {
    const key = 'default/s' as ServiceKey;
    const addresses = [{ ip: IP, kind: 'local', services: [key] } as const];
    const settings = buildConfig({ ...config(spread), gossip });
    return spreadRefusals(addresses, new Map([[key, one]]), settings).get(IP);
  };
  assert.equal(why(true, service({ ingress }), {}), 'proxy-mode');
  assert.equal(why(false, service({ ingress }), {}), undefined);
  assert.equal(why(true, service()), 'no-gossip');
  assert.equal(why(true, service(), {}), undefined);
});

test('an [[address]] with spread is active-active on the port of its check, whatever [local] says', () => {
  const ports = (spread: boolean, kind: 'local' | 'virtual' = 'local') => {
    const settings = buildConfig({ ...config(false), addresses: staticAddresses(spread) });
    return spreadPorts([{ ip: IP, kind, services: ['api'] }], new Map(), settings).get(IP);
  };
  assert.deepEqual(ports(true), [{ protocol: 6, port: 6443, by: 'connection' }]);
  assert.equal(ports(false), undefined);
  assert.equal(ports(true, 'virtual'), undefined, 'routers share out what they route');
});

test('UDP and sessionAffinity ClientIP hash the client IP alone', () => {
  const by = (one: Service) => found(config(true), one)?.map((port) => port.by);
  assert.deepEqual(by(service()), ['connection', 'client']);
  assert.deepEqual(by(service({ isSticky: true })), ['client', 'client']);
  const [plain, sticky] = [service(), service({ isSticky: true })];
  assert.deepEqual(new Set(found(config(true), plain, sticky)?.map((port) => port.by)), new Set(['client']));
});

test('hosts that exclude other Nodes do not share the connections of Services: each would give shares to other hosts', () => {
  const terms = (gossip: ConfigChanges['gossip']) =>
    spreadRequirements(buildConfig({ local: { spread: true }, gossip }));
  const [one, same, other] = [false, false, true].map((excludeNotReady) => terms({ excludeNotReady }));
  assert.deepEqual(one, same);
  assert.notDeepEqual(one?.services, other?.services);
  assert.deepEqual(one?.statics, other?.statics, 'an [[address]] needs no Node');
});

test('a port that two Services on one VIP both list enters the tables once', () => {
  const [one, other] = [30_001, 30_002].map((nodePort) =>
    service({ ports: [{ protocol: 'TCP', port: 80, nodePort }] }),
  );
  assert.deepEqual(found(config(true), one ?? assert.fail(), other ?? assert.fail()), [
    { protocol: 6, port: 80, by: 'connection', nodePort: 30_001 },
  ]);
});

function withPorts(length: number): Service {
  return service({ ports: Array.from({ length }, (_, index) => ({ protocol: 'TCP', port: index + 1 })) });
}

/** Each Service has its own VIP, from 10.0.0.200 on. */
function cluster(
  settings: Pick<Config, 'local' | 'pools'>,
  services: readonly (readonly [string, Service])[],
) {
  const addresses = services.map(([key], index) => ({
    ip: `10.0.0.${200 + index}` as Ip,
    kind: 'local' as const,
    services: [key],
  }));
  return [
    addresses,
    new Map(services) as Map<ServiceKey, Service>,
    buildConfig({ ...settings, gossip: {} }),
  ] as const;
}

test('a Service with too many ports is not spread, and released versions can still run tests at its VIP', () => {
  const [large, fitting] = [withPorts(MAX_SERVICE_PORTS + 1), withPorts(MAX_SERVICE_PORTS)];
  const facts = cluster(config(true), [
    ['a/large', large],
    ['a/fitting', fitting],
  ]);
  assert.deepEqual([...spreadRefusals(...facts)], [[IP, 'too-many-ports']]);
  assert.deepEqual([...spreadPorts(...facts).keys()], ['10.0.0.201']);
  assert.deepEqual(
    [large, fitting].map((one) => isSpreadAddress(IP, [one], config(true))),
    [false, true],
  );
  assert.ok(testVipsOf(...facts).has(IP));
});

test('many Services of one namespace get only the ports that other namespaces leave', () => {
  const large = withPorts(MAX_SERVICE_PORTS);
  const greedy = Array.from(
    { length: MAX_PORTS / MAX_SERVICE_PORTS },
    (_, index) => [`greedy/s${index}`, large] as const,
  );
  assert.equal(spreadRefusals(...cluster(config(true), greedy)).size, 0);
  const [addresses, ...rest] = cluster(config(true), [...greedy, ['shop/web', large]]);
  for (const order of [addresses, addresses.toReversed()]) {
    assert.deepEqual([...spreadRefusals(order, ...rest)], [['10.0.0.215', 'ports-exhausted']]);
    assert.equal([...spreadPorts(order, ...rest).values()].flat().length, MAX_PORTS);
  }
});

test('where the annotation is forbidden, it can only turn spread off', () => {
  const annotated = (spread: string) => service({ annotations: { 'lbd.io/spread': spread } });
  const forbidding = ({ local, pools }: Pick<Config, 'local' | 'pools'>) => ({
    local: { ...local, allowSpreadAnnotation: false },
    pools,
  });
  for (const settings of [config(false), config(true, false)].map(forbidding)) {
    const facts = cluster(settings, [['a/web', annotated('true')]]);
    assert.deepEqual([...spreadRefusals(...facts)], [[IP, 'forbidden']]);
    assert.deepEqual([spreadPorts(...facts).size, testVipsOf(...facts).size], [0, 0]);
    assert.equal(isSpreadAddress(IP, [annotated('true')], settings), false);
  }
  assert.ok(found(forbidding(config(false, true)), annotated('true')));
  assert.equal(found(forbidding(config(true)), annotated('false')), undefined);
  const [allowed, forbidden] = [config(true), forbidding(config(true))].map(
    (settings) => spreadRequirements(buildConfig(settings)).services.settings,
  );
  assert.equal(allowed, 'true  ,,', 'the text of released versions');
  assert.notEqual(forbidden, allowed);
});

test('only the TCP ports of a Service conflict with test ports', () => {
  const ports = [
    { protocol: 'UDP', port: 61_000 },
    { protocol: 'TCP', port: 61_001 },
    { protocol: 'TCP', port: 80 },
  ];
  const vips = testVipsOf(...cluster(config(true), [['a/turn', service({ ports })]]));
  assert.deepEqual(vips.get(IP), { ip: IP, tenant: 'a', servicePorts: [61_001] });
});
