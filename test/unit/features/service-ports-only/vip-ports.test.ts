import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StaticAddresses } from '../../../../src/daemon/plan/static-addresses.ts';
import {
  changesPorts,
  type FilteredVip,
  type FilterInput,
  filteredVips,
  MAX_PORTS,
} from '../../../../src/features/service-ports-only/vip-ports.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { countCalls } from '../../../support/count-calls.ts';

const [A, B] = ['192.0.2.1', '2001:db8::1'] as [Ip, Ip];

function service(key: string, ...ports: readonly (number | `${string}/${number}`)[]): Service {
  const parts = ports.map((port) => (typeof port === 'number' ? ['TCP', port] : port.split('/')));
  return {
    key,
    namespace: key.split('/')[0],
    labels: {},
    ports: parts.map(([protocol, port]) => ({ protocol, port: Number(port) })),
  } as unknown as Service;
}

function filtered(
  users: Readonly<Record<string, readonly string[]>>,
  services: readonly Service[],
  previous: ReadonlyMap<Ip, FilteredVip> = new Map(),
  statics: StaticAddresses = new Map(),
  overrides: Partial<FilterInput> = {},
): ReadonlyMap<Ip, FilteredVip> {
  const addresses = Object.entries(users).map(([ip, keys]) => ({
    ip: ip as Ip,
    services: keys as ServiceKey[],
  }));
  return runAllSteps(
    filteredVips({
      addresses,
      hostAddresses: new Set(),
      services: new Map(services.map((each) => [each.key, each])),
      statics,
      previous,
      isEnabled: true,
      closedNicOf: () => undefined,
      ...overrides,
    }),
  );
}

test('a VIP accepts the ports of all Services that share it, each once', () => {
  const services = [
    service('a/dns', 53, 'UDP/53'),
    service('a/other', 53, 'SCTP/38412'),
    service('b/web', 80),
  ];
  const vips = filtered({ [A]: ['a/dns', 'a/other'], [B]: ['b/web'] }, services);
  assert.deepEqual(vips.get(A)?.ports, [
    { protocol: 6, port: 53 },
    { protocol: 17, port: 53 },
    { protocol: 132, port: 38_412 },
  ]);
  assert.deepEqual(vips.get(B)?.ports, [{ protocol: 6, port: 80 }]);
});

test('a VIP accepts the ports of Services that list it in externalIPs, but only from its own namespaces', () => {
  const guest = (key: string, port: number, more: Partial<Service> = {}) => ({
    ...service(key, port),
    externalIps: [A, B],
    ...more,
  });
  const users = { [A]: ['a/web'], [B]: ['a/web', 'b/dns'] };
  const owners = [guest('a/web', 80), service('b/dns', 53)];
  const portsWith = (...guests: Service[]) =>
    [...filtered(users, [...owners, ...guests], filtered(users, owners)).values()].map(({ ports }) =>
      typeof ports === 'object' ? ports.map(({ port }) => port).join(' ') : ports,
    );
  assert.deepEqual(portsWith(guest('a/mail', 25), guest('b/git', 22)), ['80 25', '80 53 25 22']);
  const labels = { 'service.kubernetes.io/service-proxy-name': 'none' };
  for (const ignored of [
    guest('c/stranger', 22),
    guest('c/unproxied', 22, { labels }),
    guest('a/headless', 30_080, { isHeadless: true }),
    guest('a/alias', 30_080, { type: 'ExternalName' }),
  ])
    assert.deepEqual(portsWith(ignored), ['80', '80 53'], ignored.key);
});

test('an [[address]] is never filtered, even if a Service has it too, or had it before', () => {
  const services = [service('a/web', 80)];
  const before = filtered({ [A]: ['a/web'] }, services);
  const statics = new Map([[A, {}]]) as unknown as StaticAddresses;
  assert.equal(filtered({ [A]: ['a/web', 'control-plane'] }, services, before, statics).size, 0);
});

test('a VIP whose Service is unknown keeps its filter, and gets no new one', () => {
  const before = filtered({ [A]: ['a/web'] }, [service('a/web', 80)]);
  assert.deepEqual(filtered({ [A]: ['a/web'], [B]: [] }, [], before), before);
});

test('a Service with too many ports loses only its own list', () => {
  const range = (length: number) => Array.from({ length }, (_, index) => index + 1);
  const users = { [A]: ['a/many'], [B]: ['b/web'] };
  const web = service('b/web', 80);
  const atLimit = filtered(users, [service('a/many', ...range(MAX_PORTS)), web]);
  assert.equal(atLimit.get(A)?.ports.length, MAX_PORTS);
  const over = filtered(users, [service('a/many', ...range(MAX_PORTS + 1)), web], atLimit);
  assert.equal(over.get(A)?.ports, 'unlisted');
  assert.equal(over.get(B), atLimit.get(B));
});

test('the ports stay the same object until they change', () => {
  const users = { [A]: ['a/web'] };
  const before = filtered(users, [service('a/web', 80)]);
  assert.equal(filtered(users, [service('a/web', 80)], before).get(A)?.ports, before.get(A)?.ports);
  assert.deepEqual(filtered(users, [service('a/web', 'UDP/80')], before).get(A)?.ports, [
    { protocol: 17, port: 80 },
  ]);
});

test('a Service that kube-proxy ignores opens no port of the host', () => {
  const ignored = { ...service('a/ssh', 22), labels: { 'service.kubernetes.io/service-proxy-name': 'none' } };
  assert.equal(filtered({ [A]: ['a/ssh'] }, [ignored]).get(A)?.ports, 'unlisted');
});

test('a closed NIC gets all its VIPs with service_ports_only = false, also static and unknown ones', () => {
  const [unknown, fixed] = ['192.0.2.2', '192.0.2.3'] as [Ip, Ip];
  const users = { [A]: ['a/web'], [B]: ['a/web'], [unknown]: [], [fixed]: ['api'] };
  const statics = new Map([[fixed, {}]]) as unknown as StaticAddresses;
  const closedNicOf = (ip: Ip) => (ip === B ? undefined : (7 as IfIndex));
  const vips = filtered(users, [service('a/web', 80)], new Map(), statics, {
    isEnabled: false,
    closedNicOf,
  });
  assert.deepEqual(
    [...vips].map(([ip, { ports, closedNic }]) => [ip, ports, closedNic]),
    [
      [A, [{ protocol: 6, port: 80 }], 7],
      [unknown, 'unlisted', 7],
      [fixed, 'all', 7],
    ],
  );
  const reopened = filtered(users, [service('a/web', 80)], vips, statics);
  assert.deepEqual(
    [...reopened.values()].flatMap(({ closedNic }) => closedNic ?? []),
    [],
  );
});

test('the Services of an unchanged VIP are not listed again', async () => {
  const services = Array.from({ length: 200 }, (_, at) => service(`a/web-${at}`, 80));
  const users = Object.fromEntries(services.map(({ key }, at) => [`192.0.2.${at}`, [key]]));
  const previous = filtered(users, services);
  const calls = await countCalls(() => assert.deepEqual(filtered(users, services, previous), previous));
  assert.ok(calls < 4 * services.length, `${calls} calls`);
});

test('only the ports, labels and type of a Service with a VIP or with externalIPs can change the filter', () => {
  const [web, pending] = [service('a/web', 80), service('a/pending', 80)];
  const guest = { ...pending, externalIps: [A] };
  const addresses = [{ ip: A, services: [web.key] }];
  for (const [before, after, expected] of [
    [[web], [web, pending], false],
    [[web, pending], [web, service('a/pending', 443)], false],
    [[web], [{ ...web, conditions: {} }], false],
    [[web, guest], [web, { ...guest }], false],
    [[web], [service('a/web', 443)], true],
    [[web], [{ ...web, labels: { 'service.kubernetes.io/service-proxy-name': 'other' } }], true],
    [[], [web], true],
    [[web], [], true],
    [[web], [web, guest], true],
    [[web, guest], [web, pending], true],
    [[web, guest], [web, { ...guest, isHeadless: true }], true],
    [[web, guest], [web, { ...guest, type: 'ExternalName' }], true],
  ] as const)
    assert.equal(changesPorts(before, after, addresses), expected, JSON.stringify([before, after]));
});
