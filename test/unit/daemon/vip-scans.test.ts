import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SourceRouteController } from '../../../src/daemon/controllers/network/source-routes.ts';
import type { PlannedVip } from '../../../src/daemon/plan/vip-plan.ts';
import { SavedEndpoints } from '../../../src/daemon/state/saved-endpoints.ts';
import { SpreadCandidates } from '../../../src/features/spread/spread-ports.ts';
import type { Service, ServiceKey } from '../../../src/kube/types.ts';
import { ListedMap } from '../../../src/lib/reuse/listed-map.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';
import { configOf, hostViewOf, OUTSIDE_POOL } from '../../support/network-host.ts';
import { buildConfig } from '../builders/config.ts';
import { prefix } from '../iface/routed-kernel.ts';
import { ip, pool, service } from '../ipam/fixtures.ts';

/** Several controllers search each plan for the VIPs whose Services have a certain setting. */

type Vip = Pick<PlannedVip, 'ip' | 'kind' | 'services'>;
type Services = ReadonlyMap<ServiceKey, Service>;
type Scan = {
  readonly setting: Partial<Service>;
  /** Returns a function that passes a plan to the controller, and lists the VIPs that the controller has found. */
  readonly start: (services: Services) => (addresses: readonly Vip[]) => readonly string[];
};

const SCANS: Readonly<Record<string, Scan>> = {
  'source routes': {
    setting: { sourceRanges: [prefix('10.0.0.0/24')] },
    start(services) {
      const host = hostViewOf(configOf(OUTSIDE_POOL), { eth0: ['10.0.0.1/24'] });
      let found: readonly string[] = [];
      const controller = new SourceRouteController({
        driver: {
          plan(needs) {
            found = [...needs.keys()];
          },
        },
        services: () => services,
        host: () => host,
      });
      return (addresses) => {
        runAllSteps(controller.prepare({ addresses, areServicesListed: true }));
        controller.apply();
        return found;
      };
    },
  },
  'saved endpoints': {
    setting: { externalTrafficPolicy: 'Local' },
    start(services) {
      let found: readonly string[] = [];
      const saved = new SavedEndpoints({
        host: { name: 'h1', node: 'h1' },
        boot: 'first',
        record: {
          lastKnown: undefined,
          update({ endpoints }) {
            found = [...endpoints.keys()];
          },
          close: async () => {},
        },
        services: () => services,
        aliveMembers: () => [],
        onChange: () => {},
      });
      return (addresses) => {
        const vips = new Map(addresses.map(({ ip }) => [ip, { ip, nodes: new Set(['h1']) }]));
        const wanted = { addresses: vips, nodeRules: NO_NODE_RULES, isFresh: true };
        saved.apply({ addresses, wanted, endpointsSynced: true });
        return found;
      };
    },
  },
  'active-active': {
    setting: { annotations: { 'lbd.io/spread': 'true' } },
    start(services) {
      const config = buildConfig({ pools: [pool('lan', ['10.0.0.100-10.0.0.199'])] });
      const candidates = new SpreadCandidates();
      return (addresses) => candidates.among(addresses, services, config).map(({ ip }) => ip);
    },
  },
};

/** Twenty Services, each with a VIP. Only the first has the setting. */
function startCluster({ setting, start }: Scan) {
  const services = new ListedMap<ServiceKey, Service>();
  const vips: Vip[] = [];
  /** The numbers of the Services that have been read. */
  const read = new Set<number>();
  const put = (number: number, change: Partial<Service> = {}) => {
    const stored = service(`web-${number}`, change);
    const get = (target: Service, name: keyof Service) => read.add(number) && target[name];
    services.set(stored.key, new Proxy(stored, { get }));
    vips[number] ??= { ip: ip(`10.0.0.${100 + number}`), kind: 'local', services: [stored.key] };
  };
  for (let number = 0; number < 20; number++) put(number, number === 0 ? setting : {});
  const apply = start(services);
  return { services, read, put, scan: () => apply([...vips]) };
}

for (const [name, scan] of Object.entries(SCANS)) {
  test(`${name}: after a new Service, the others without the setting are not read again`, () => {
    const cluster = startCluster(scan);
    cluster.scan();
    cluster.read.clear();
    cluster.put(20);
    assert.deepEqual(cluster.scan(), ['10.0.0.100']);
    assert.deepEqual(
      [...cluster.read].filter((number) => number > 0),
      [20],
    );
  });

  test(`${name}: an unchanged VIP follows its Service's setting`, () => {
    const cluster = startCluster(scan);
    assert.deepEqual(cluster.scan(), ['10.0.0.100']);
    cluster.put(5, scan.setting);
    assert.deepEqual(cluster.scan(), ['10.0.0.100', '10.0.0.105']);
    cluster.put(0);
    assert.deepEqual(cluster.scan(), ['10.0.0.105']);
    cluster.services.delete('default/web-5' as ServiceKey);
    assert.deepEqual(cluster.scan(), []);
  });
}
