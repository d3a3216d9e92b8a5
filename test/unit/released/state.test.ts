import assert from 'node:assert/strict';
import { cpSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { KnownRouters } from '../../../src/bgp/io/known-routers.ts';
import { formatRestartState, parseRestartState } from '../../../src/bgp/restart-state.ts';
import { readRollout, rolloutDocument } from '../../../src/bgp/rollout/saved-rollout.ts';
import { parseConfig } from '../../../src/config/parse.ts';
import type { NamedRange, PoolConfig } from '../../../src/config/types.ts';
import { PoolHistory } from '../../../src/daemon/controllers/allocation/pool-history.ts';
import { DrainFile } from '../../../src/daemon/controllers/gossip/drain-file.ts';
import { isCiliumRecorded } from '../../../src/daemon/controllers/network/cilium-record.ts';
import { loadOriginalSysctls } from '../../../src/daemon/controllers/network/sysctl-record.ts';
import { backOffAfterCrashes } from '../../../src/daemon/run/lifecycle/crash-loop.ts';
import { backOffAfterFailure } from '../../../src/daemon/run/lifecycle/failed-start.ts';
import { EndpointRecord } from '../../../src/daemon/state/endpoint-record.ts';
import { FormerRules } from '../../../src/daemon/state/former-rules.ts';
import { FormerAddressFile, serializeFormer } from '../../../src/daemon/state/hosts/former-address-file.ts';
import { hostAddressRecord } from '../../../src/daemon/state/hosts/host-address-record.ts';
import { nodeRecord } from '../../../src/daemon/state/hosts/node-watch.ts';
import { SavedUnreadyVips } from '../../../src/daemon/state/saved-unready-vips.ts';
import { SubnetRecord } from '../../../src/daemon/state/subnet-record.ts';
import { SuspendedRoutes } from '../../../src/daemon/state/suspended-routes.ts';
import { gossipStateFile, stateText } from '../../../src/election/io/state-file.ts';
import { ViewFile } from '../../../src/features/dead-nodes/io/view-file.ts';
import { TestRecord } from '../../../src/features/spread/io/connectivity-test-record.ts';
import { ManagedAddresses } from '../../../src/iface/io/managed-addresses.ts';
import type { KernelAddress } from '../../../src/iface/types.ts';
import { identityFields, NO_CLUSTER, parseIdentity } from '../../../src/kube/cluster-identity.ts';
import { savedConfigMap } from '../../../src/kube/io/config-map-file.ts';
import { NodeLabels } from '../../../src/kube/io/node-labels.ts';
import { serviceCacheFile } from '../../../src/kube/io/service-cache-file.ts';
import { cacheText } from '../../../src/kube/watch/service-cache.ts';
import { formatPrefix, type Ip } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { instant } from '../../../src/lib/time.ts';
import { StoredTimes } from '../../../src/sys/files/stored-times.ts';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

/** The files that releases left on a host. test/support/write-released-state.ts adds those of another release. */
const FIXTURES = join(import.meta.dirname, '../../fixtures');

/** Members that describe the file or its writer, and no state. */
const HEADER = ['format', 'version', 'fields', 'clock'];

/** After all fixtures were written. With this clock, an instant equals its time of day. */
const NOW = instant(Date.UTC(2100, 0));
const times = new StoredTimes({ wallClock: () => NOW, boot: 'another boot' });
const logger = {
  ...SILENT_LOGGER,
  warn: (fields: object, event: string) => assert.fail(`${event} ${JSON.stringify(fields)}`),
};
const unused = (): never => assert.fail('nothing is written');

type Stored = Readonly<Record<string, unknown>>;
type Opened = { readonly directory: string; readonly stored: Stored; readonly t: TestContext };

/** For each file: opens it as lbd does, and returns what lbd has read, in the form of the file. */
const READERS: Readonly<Record<string, (opened: Opened) => unknown>> = {
  'addresses.json': ({ directory, stored }) => {
    // The file counts for one boot.
    const file = join(directory, 'addresses.json');
    const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
    writeFileSync(file, JSON.stringify({ ...stored, bootId }));
    const managed = new ManagedAddresses({ file, logger, hasProtocolTags: false });
    const isOurs = managed.isOurs({ ifIndex: 2, ip: '10.77.0.200', prefixLength: 24 } as KernelAddress);
    return { bootId: stored['bootId'], addresses: isOurs ? ['2 10.77.0.200/24'] : [] };
  },
  'bgp-peers.json': ({ directory, stored }) => {
    const known = new KnownRouters(directory, logger);
    const routers = (stored['routers'] as readonly string[]).filter((router) => {
      const [address, nic] = router.split('%');
      return known.has({ address: address as Ip, nic });
    });
    return { routers };
  },
  'bgp-rollout.json': ({ stored }) => rolloutDocument(readRollout(stored, NOW) ?? assert.fail()),
  'bgp-rules.json': ({ directory, stored }) => {
    // All pools and peers have new names, so a rule finds them only by their saved ranges and targets.
    const pools = stored['pools'] as readonly PoolConfig[];
    const peers = stored['peers'] as readonly { name: string; target: string }[];
    const renamed = (name: string) => `new-${name}`;
    const tables = peers.map(
      ({ name, target }) => `[[bgp.peer]]\nname = "${renamed(name)}"\naddress = "${target}"`,
    );
    const parsed = parseConfig(['[bgp]', 'asn = 64512', ...tables].join('\n'), 'lbd.toml', {
      hostName: 'h1',
    });
    assert.ok(parsed.ok);
    const { rules } =
      new FormerRules(directory, logger).apply({
        ...parsed.value.config,
        pools: pools.map((pool) => ({ ...pool, name: renamed(pool.name) })),
        suspendedPools: pools.map(({ name }) => renamed(name)),
      }).bgp ?? assert.fail();
    return {
      rules: rules.map((rule) => ({ ...rule, pools: rule.pools.map((name) => name.replace(/^new-/, '')) })),
      pools: pools.filter(({ name }) => rules.some((rule) => rule.pools.includes(renamed(name)))),
      peers: peers.filter(({ name }) => rules.some((rule) => rule.peers.includes(renamed(name)))),
    };
  },
  'config-map.json': ({ directory, stored: { server, authorities, cluster } }) => {
    const saved = savedConfigMap(directory, 'kube-system/lbd', { path: '/nonexistent', context: undefined });
    return { server, authorities, cluster, ...saved };
  },
  'endpoints.json': ({ directory }) => {
    const { endpoints, yielding, boot } = new EndpointRecord(directory, logger).lastKnown ?? assert.fail();
    return {
      addresses: [...endpoints].map(([ip, nodes]) => ({ ip, nodes: nodes && [...nodes] })),
      yielding: [...yielding].map(([node, reason]) => ({ node, reason })),
      boot,
    };
  },
  'former-addresses.json': ({ directory }) =>
    JSON.parse(serializeFormer(new FormerAddressFile(directory, logger, () => NOW, times).addresses.all())),
  'gossip.json': ({ directory, stored }) => {
    const state = gossipStateFile({ directory, state: unused, logger }).load() ?? assert.fail();
    const read: { members?: readonly unknown[][] } = JSON.parse(stateText(state));
    // The time of a member's last change depends on this machine's clock.
    const rows = stored['members'] as typeof read.members;
    return { ...read, members: read.members?.map((row, index) => row.with(3, rows?.[index]?.[3])) };
  },
  'host-addresses.json': ({ directory }) =>
    hostAddressRecord({ directory, logger, stateToSave: unused, now: () => NOW, times }).load(),
  'node-labels.json': ({ directory, stored }) => {
    const cluster = parseIdentity(stored);
    const saved = new NodeLabels({ directory, cluster: () => cluster, logger });
    const nodes = Object.fromEntries(saved.labels ?? assert.fail());
    return { ...identityFields(cluster), nodes, deleted: saved.remembered().map(({ name }) => name) };
  },
  'nodes.json': ({ directory }) => {
    const { nodes, cluster } =
      nodeRecord({ directory, cluster: unused, nodes: unused, logger }).load() ?? assert.fail();
    const entries = nodes.map(({ name, isDeleted }) => [name, isDeleted ? 'deleted' : 'there']);
    return { ...identityFields(cluster), nodes: Object.fromEntries(entries) };
  },
  'older-services.json': ({ directory, stored }) => {
    // A host without saved Services or old routes advertises only those in the file.
    const routes = new SuspendedRoutes({
      config: { suspendedPools: ['default'], state: { directory } },
      services: () => new Map(),
      hasOldRoutes: false,
      logger,
    });
    const uids = stored['uids'] as readonly string[];
    return { uids: uids.filter((uid) => !routes.withholds('default', [{ uid }])) };
  },
  'pool-ranges.json': async ({ directory, stored }) => {
    // Without pools, the file's current ranges become former ones, and adjacent ones merge.
    const history = new PoolHistory({
      config: { pools: [], state: { directory } },
      logger,
      onChange: unused,
      onDue: unused,
    });
    await history.close();
    const readOf = (ranges: unknown) =>
      (ranges as readonly NamedRange[]).filter(({ pool, first, last }) =>
        [first, last].every((ip) => history.spanOf(ip)?.pool === pool),
      );
    return { current: readOf(stored['current']), former: readOf(stored['former']) };
  },
  'services.json': ({ directory, stored }) => {
    const own = { ...NO_CLUSTER, server: String(stored['server']) };
    const { services, cluster } =
      serviceCacheFile({ directory, cluster: () => own, services: unused, logger }).load() ?? assert.fail();
    return JSON.parse(
      runAllSteps(
        cacheText(
          services.flatMap(({ value }) => value ?? []),
          cluster,
        ),
      ).text,
    );
  },
  'subnets.json': ({ directory }) => {
    const read = new SubnetRecord({ directory, logger, times }).load(NOW);
    return {
      ...read,
      subnets: read.subnets.map(({ subnet, goneAt }) => [formatPrefix(subnet), goneAt ?? null]),
    };
  },
  'sysctls.json': ({ directory }) => Object.fromEntries(loadOriginalSysctls(directory)),
  'trials.json': ({ directory }) => {
    const { owners, vips } = new TestRecord(directory, logger, () => NOW, times);
    const rows = Array.from(vips, ([ip, { tenant, ports, endedAt }]) => [
      ip,
      tenant,
      ports[0]?.port ?? null,
      endedAt ?? null,
    ]);
    return { owners, vips: rows };
  },
  'run/bgp.json': ({ directory }) =>
    JSON.parse(formatRestartState(parseRestartState(readFileSync(join(directory, 'run/bgp.json'), 'utf8')))),
  'run/dead-nodes.json': ({ directory }) => {
    const view = new ViewFile(join(directory, 'run/dead-nodes.json')).read() ?? assert.fail();
    return { ...view, nodes: Array.from(view.nodes, ([name, node]) => ({ name, ...node })) };
  },
  'run/failed-start.json': async ({ directory, t }) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const paused = backOffAfterFailure('no pool', [], { RUNTIME_DIRECTORY: join(directory, 'run') });
    t.mock.timers.runAll();
    await paused;
    const counted = documentOf(directory, 'run/failed-start.json');
    return { ...counted, times: Number(counted['times']) - 1 };
  },
  'run/starts.json': async ({ directory, stored }) => {
    const options = { watched: [], lifetimeMs: 0, nowMs: Number(stored[0]) + 1, onBackoff: unused };
    await backOffAfterCrashes(options, { RUNTIME_DIRECTORY: join(directory, 'run') });
    return { ...documentOf(directory, 'run/starts.json') };
  },
  'run/unready-vips.json': ({ directory }) => ({
    ...new SavedUnreadyVips(join(directory, 'run/unready-vips.json')).inherited,
  }),
};

function documentOf(directory: string, name: string): Stored {
  return JSON.parse(readFileSync(join(directory, name), 'utf8'));
}

for (const release of [
  '04aa40e',
  'f07af1c8',
  '4329bb10',
  '402ed018',
  'f5d1820a',
  'db2e50f3',
  '360264b0',
  '1bcce234',
  '1328d1dc',
  'c60e63a4',
]) {
  describe(`the state of the release ${release}`, () => {
    const fixture = join(FIXTURES, `state-${release}`);
    const names = globSync('**/*.json', { cwd: fixture }).sort();
    assert.ok(names.length > 0, `${fixture} is empty`);

    for (const name of names) {
      test(`lbd reads all of ${name}`, async (t) => {
        const directory = temporaryDirectory(t);
        cpSync(fixture, directory, { recursive: true });
        const stored = documentOf(directory, name);
        const read = READERS[name] ?? assert.fail(`READERS lacks ${name}`);
        const state = Object.fromEntries(Object.entries(stored).filter(([key]) => !HEADER.includes(key)));
        assert.partialDeepStrictEqual(await read({ directory, stored, t }), state);
      });
    }

    if (release !== '04aa40e')
      test('a drained host stays drained', () => assert.ok(new DrainFile(fixture, logger).isSet));
    if (!['04aa40e', 'f07af1c8', '4329bb10'].includes(release))
      test('lbd remembers Cilium', () => assert.ok(isCiliumRecorded(fixture)));
  });
}
