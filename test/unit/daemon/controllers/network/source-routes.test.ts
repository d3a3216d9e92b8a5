import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SourceRouteController } from '../../../../../src/daemon/controllers/network/source-routes.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { configOf, hostViewOf, OUTSIDE_POOL } from '../../../../support/network-host.ts';
import { prefix } from '../../../iface/routed-kernel.ts';

const VIP = '10.0.0.200' as Ip;
const RANGES = {
  open: undefined,
  nodes: ['192.0.2.0/24', '10.0.0.0/24'],
  office: ['192.0.2.0/24'],
  everyone: ['0.0.0.0/0'],
  docker: ['172.16.0.0/12'],
  ipv6: ['fd00::/64'],
  unreadable: [],
};
const SERVICES = new Map(
  Object.entries(RANGES).map(([key, ranges]) => [
    key as ServiceKey,
    { key: key as ServiceKey, ...(ranges && { sourceRanges: ranges.map(prefix) }) },
  ]),
);

function start() {
  const hostWith = (...eth0: string[]) =>
    hostViewOf(configOf(OUTSIDE_POOL), { eth0, docker0: ['172.17.0.1/16'] });
  let host = hostWith('10.0.0.1/24', 'fd00::1/64');
  let need: string | undefined;
  const controller = new SourceRouteController({
    driver: {
      plan: (needs) => {
        [need] = needs.values().map(String);
      },
    },
    services: () => SERVICES,
    host: () => host,
  });
  return {
    renumber: (ip: string) => {
      host = hostWith('10.0.0.1/24', `${ip}/24`);
    },
    needOf(services: readonly string[], { ip = VIP, isRouted = false, areServicesListed = true } = {}) {
      const addresses = [{ ip, services, kind: isRouted ? 'virtual' : 'local' } as const];
      runAllSteps(controller.prepare({ addresses, areServicesListed }));
      controller.apply();
      return need;
    },
  };
}

test('a VIP needs a source route only if ranges may admit this host but not the anchor', () => {
  const { needOf } = start();
  assert.deepEqual(
    Object.keys(RANGES).filter((key) => needOf([key]) !== undefined),
    ['nodes', 'unreadable'],
  );
});

test('a shared VIP needs a source route while one of its Services does', () => {
  const { needOf } = start();
  assert.equal(needOf(['open', 'nodes', 'office']), '10.0.0.1');
  assert.equal(needOf(['open', 'office']), undefined);
});

test("a shared VIP's source is one that all its Services admit", () => {
  const { needOf, renumber } = start();
  renumber('192.0.2.1');
  assert.equal(needOf(['nodes']), '10.0.0.1,192.0.2.1');
  assert.equal(needOf(['nodes', 'office']), '192.0.2.1');
  assert.equal(needOf(['office', 'nodes']), '192.0.2.1');
});

test('IPv6 and routed VIPs need no source route', () => {
  const { needOf } = start();
  assert.equal(needOf(['nodes'], { ip: 'fd00::200' as Ip }), undefined);
  assert.equal(needOf(['nodes'], { isRouted: true }), undefined);
});

test("the need for a source route follows the host's address", () => {
  const { needOf, renumber } = start();
  assert.equal(needOf(['office']), undefined);
  renumber('192.0.2.1');
  assert.equal(needOf(['office']), '192.0.2.1');
});

test('without the API server, cached Services decide, and the need of an adopted VIP is unknown', () => {
  const { needOf } = start();
  const needs = [['nodes'], ['open'], ['an [[address]]'], []].map((services) =>
    needOf(services, { areServicesListed: false }),
  );
  assert.deepEqual(needs, ['10.0.0.1', undefined, undefined, 'unknown']);
});
