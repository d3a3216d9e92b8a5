import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VipPlacement } from '../../../src/election/ownership/subnet-index.ts';
import type { MemberName, SegmentKey } from '../../../src/election/types.ts';
import { SpreadDriver } from '../../../src/features/spread/io/spread-driver.ts';
import { MAX_PORTS, MAX_SERVICE_PORTS } from '../../../src/features/spread/messages.ts';
import {
  limitHostSets,
  limitRules,
  type SpreadAddress,
  SpreadPlanner,
} from '../../../src/features/spread/spread-plan.ts';
import { spreadPorts } from '../../../src/features/spread/spread-ports.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { buildConfig } from '../../unit/builders/config.ts';
import { service } from '../../unit/ipam/fixtures.ts';
import { enterOwnNamespace, indexOf, ip, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const HOSTS = Array.from({ length: 12 }, (_, index) => ({
  name: `h${index}` as MemberName,
  weight: 100,
  ip: index === 0 ? undefined : (`fd77::${index}` as Ip),
  mac: `02:00:00:00:00:${10 + index}` as Mac,
  searchRole: 'passes-on' as const,
}));

function withPorts(name: string, namespace: string, length: number) {
  const ports = Array.from({ length }, (_, index) => ({ protocol: 'TCP', port: 80 + index }));
  return service(name, { namespace, ports });
}

test('the kernel accepts the tables when one namespace exceeds all limits of spread at once', {
  skip: SKIP,
}, async (t) => {
  ip('link add eth0 type veth peer name peer0');
  const nic = { ifIndex: indexOf('eth0'), name: 'eth0' };
  const services = [
    ...Array(200).fill(withPorts('large', 'greedy', MAX_SERVICE_PORTS)),
    ...Array.from({ length: 300 }, (_, index) => withPorts(`small${index}`, 'greedy', 1)),
    withPorts('web', 'shop', 1),
  ];
  const vips = services.map(({ key }, index) => ({
    ip: `fd77::1:${1_000 + index}` as Ip,
    kind: 'local' as const,
    services: [key],
  }));
  const config = buildConfig({ local: { spread: true } });
  const ports = spreadPorts(vips, new Map(services.map((each) => [each.key, each])), config);
  const self = 'h0' as MemberName;
  const addresses = [...ports].map(([vip, own], index): SpreadAddress => {
    const hosts = HOSTS.filter((_, bit) => ((index * 4 + 3) >> bit) & 1);
    const names = new Set(hosts.slice(1).map(({ name }) => name));
    return {
      ip: vip,
      tenant: vip === vips.at(-1)?.ip ? 'shop' : 'greedy',
      ports: own,
      // As on a host that is not a node, which also has the rules for the VIPs of other owners.
      owner: `h${index % 4}` as MemberName,
      placement: { nodes: names as ReadonlySet<string> } as VipPlacement,
      unhealthyNodes: new Map(),
      nic,
      subnet: 'fd77::/64' as SegmentKey,
      isDistributedHere: true,
      eligible: names,
      spreadHosts: names,
      blockers: new Map([[self, 'no-node']]),
      hosts: HOSTS,
      searchedHosts: hosts,
      lastSoleHost: self,
      nodes: [],
    };
  });
  const planner = new SpreadPlanner();
  for (const address of limitRules(limitHostSets(addresses), self)) planner.add(address);
  const { spread, search } = planner.finish(1);
  assert.ok(spread.ports.length > MAX_PORTS - MAX_SERVICE_PORTS, `${spread.ports.length} ports`);
  assert.ok(spread.bucketMappings.length >= 128, `${spread.bucketMappings.length} sets of hosts`);

  const driver = new SpreadDriver({ descriptor: undefined, keep: () => {}, drop: () => {} });
  t.after(() => driver.close());
  assert.equal(await driver.update(spread, search, []), undefined);
  const web = `${vips.at(-1)?.ip} . tcp . 80 : goto connections-`;
  // grep, because the listing has megabytes.
  assert.equal(run('sh', '-c', `nft list ruleset netdev | grep -cF '${web}'`), '1\n');
});
