import { KnownRouters } from '../../../src/bgp/io/known-routers.ts';
import type { PoolConfig } from '../../../src/config/types.ts';
import { PoolHistory } from '../../../src/daemon/controllers/allocation/pool-history.ts';
/** Every file in the state and runtime directories, which belong to user lbd, when root reads and writes it. */

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import {
  chownSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { DrainFile } from '../../../src/daemon/controllers/gossip/drain-file.ts';
import {
  loadOriginalSysctls,
  saveOriginalSysctls,
} from '../../../src/daemon/controllers/network/sysctl-record.ts';
import { EndpointRecord } from '../../../src/daemon/state/endpoint-record.ts';
import { nodeRecord } from '../../../src/daemon/state/hosts/node-watch.ts';
import { SubnetRecord } from '../../../src/daemon/state/subnet-record.ts';
import { gossipStateFile } from '../../../src/election/io/state-file.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { TestRecord } from '../../../src/features/spread/io/connectivity-test-record.ts';
import { ManagedAddresses } from '../../../src/iface/io/managed-addresses.ts';
import type { IfIndex, KernelAddress } from '../../../src/iface/types.ts';
import { NO_CLUSTER } from '../../../src/kube/cluster-identity.ts';
import { configMapWriter, savedConfigMap } from '../../../src/kube/io/config-map-file.ts';
import { readRenewedToken } from '../../../src/kube/io/credentials/token-renewal.ts';
import { NodeLabels } from '../../../src/kube/io/node-labels.ts';
import { serviceCacheFile } from '../../../src/kube/io/service-cache-file.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import type { Instant } from '../../../src/lib/time.ts';
import { readRuntimeFile, writeRuntimeFile } from '../../../src/sys/files/runtime-file.ts';
import { replaceStateFile } from '../../../src/sys/files/state-file.ts';
import { waitFor } from '../../support/wait.ts';
import { pool, service } from '../../unit/ipam/fixtures.ts';

type Kept = {
  readonly name: string;
  /** Only whether it is there counts. */
  readonly isMark?: true;
  /** Writes the file as lbd does. */
  readonly write: (directory: string) => unknown;
  /** What lbd takes from the file. */
  readonly read: (directory: string) => unknown;
};

const logger = SILENT_LOGGER;
const NOW = 0 as Instant;
const ADDRESS = { ifIndex: 7 as IfIndex, ip: '192.0.2.9' as Ip, prefixLength: 24 } as KernelAddress;
const CLAIMS = { incarnation: 3, memberCount: 2, peers: [], claims: [] };
const ACCOUNT_TOKEN = accountToken();

const poolHistory = (directory: string, pools: readonly PoolConfig[]) =>
  new PoolHistory({ config: { pools, state: { directory } }, logger, onChange: () => {}, onDue: () => {} });

const FILES: readonly Kept[] = [
  {
    name: 'sysctls.json',
    write: (directory) => saveOriginalSysctls(directory, new Map([['a', '1']]), logger),
    read: (directory) => loadOriginalSysctls(directory),
  },
  {
    name: 'addresses.json',
    write: (directory) => ownership(directory).record([ADDRESS]),
    read: (directory) => ownership(directory).isOurs(ADDRESS),
  },
  { name: 'gossip.json', write: writeGossip, read: (directory) => gossip(directory).load() },
  { name: 'services.json', write: writeServices, read: (directory) => services(directory).load() },
  {
    name: 'subnets.json',
    write: async (directory) => {
      subnets(directory).save({ subnets: [], nics: ['eth0'] }, NOW);
      await waitFor(() => subnets(directory).load(NOW).nics.length > 0, { describe: 'the record' });
    },
    read: (directory) => subnets(directory).load(NOW),
  },
  {
    name: 'nodes.json',
    write: (directory) => {
      const file = nodes(directory);
      file.changed();
      return file.close();
    },
    read: (directory) => nodes(directory).load(),
  },
  {
    name: 'node-labels.json',
    write: (directory) => {
      const labels = new NodeLabels({ directory, cluster, logger });
      labels.update(new Map());
      return labels.close();
    },
    read: (directory) => new NodeLabels({ directory, cluster, logger }).labels,
  },
  {
    name: 'endpoints.json',
    write: (directory) => {
      const record = new EndpointRecord(directory, logger);
      record.update({ endpoints: new Map([[ADDRESS.ip, new Set(['h1'])]]), yielding: new Map() });
      return record.close();
    },
    read: (directory) => new EndpointRecord(directory, logger).lastKnown,
  },
  {
    name: 'pool-ranges.json',
    write: (directory) => {
      const history = poolHistory(directory, [pool('lan', ['192.0.2.0/28'])]);
      history.save();
      return history.close();
    },
    read: (directory) => poolHistory(directory, []).formerRanges,
  },
  {
    name: 'bgp-peers.json',
    write: (directory) => {
      const routers = new KnownRouters(directory, logger);
      routers.add({ address: ADDRESS.ip, nic: undefined });
      return routers.close();
    },
    read: (directory) => new KnownRouters(directory, logger).has({ address: ADDRESS.ip, nic: undefined }),
  },
  {
    name: 'trials.json',
    write: (directory) => {
      const record = new TestRecord(directory, logger);
      record.save(['h1' as MemberName]);
      return record.close();
    },
    read: (directory) => new TestRecord(directory, logger).owners,
  },
  {
    name: 'config-map.json',
    write: (directory) => {
      const taken = () => ({ name: 'kube-system/lbd', text: 'a' });
      const writer = configMapWriter(directory, taken, () => NO_CLUSTER, logger);
      writer.changed();
      return writer.close();
    },
    read: (directory) =>
      savedConfigMap(directory, 'kube-system/lbd', { path: '/nonexistent', context: undefined }),
  },
  {
    name: 'drained',
    isMark: true,
    write: (directory) => new DrainFile(directory, logger).set(true),
    read: (directory) => new DrainFile(directory, logger).isSet,
  },
  {
    name: 'token',
    write: (directory) => replaceStateFile(join(directory, 'token'), ACCOUNT_TOKEN),
    read: (directory) => readRenewedToken(directory),
  },
  {
    name: 'starts.json',
    write: (directory) => writeRuntimeFile(join(directory, 'starts.json'), [1]),
    read: (directory) => readRuntimeFile(join(directory, 'starts.json')),
  },
];

const cluster = () => ({ ...NO_CLUSTER, server: 'https://a' });

function ownership(directory: string): ManagedAddresses {
  return new ManagedAddresses({ file: join(directory, 'addresses.json'), logger, hasProtocolTags: false });
}

function gossip(directory: string): ReturnType<typeof gossipStateFile> {
  return gossipStateFile({ directory, state: () => CLAIMS, logger });
}

function writeGossip(directory: string): Promise<void> {
  const file = gossip(directory);
  file.changed();
  return file.close();
}

function services(directory: string): ReturnType<typeof serviceCacheFile> {
  return serviceCacheFile({ directory, cluster, services: () => [service('web')], logger });
}

function writeServices(directory: string): Promise<void> {
  const file = services(directory);
  file.changed();
  return file.close();
}

function subnets(directory: string): SubnetRecord {
  return new SubnetRecord({ directory, logger });
}

function nodes(directory: string): ReturnType<typeof nodeRecord> {
  const remembered = [{ name: 'h1', isDeleted: true }];
  return nodeRecord({ directory, cluster, nodes: () => remembered, logger });
}

function scratch(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-state-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** What may stand in the place of a file; `original` is one that lbd would take. */
const IMPOSTORS: Readonly<Record<string, (t: TestContext, path: string, original: string) => void>> = {
  'a link to a file': (_t, path, original) => symlinkSync(original, path),
  'a named pipe': (t, path, original) => {
    execFileSync('mkfifo', [path]);
    const writer = spawn('dd', [`if=${original}`, `of=${path}`, 'conv=nocreat', 'status=none']);
    t.after(() => writer.kill());
  },
  'a directory': (_t, path) => mkdirSync(path),
};

for (const { name, write, read, isMark } of FILES) {
  describe(name, () => {
    for (const [what, plant] of isMark ? [] : Object.entries(IMPOSTORS)) {
      test(`it is not read when ${what} is in its place`, async (t) => {
        const directory = scratch(t);
        const none = read(directory);
        await write(directory);
        assert.notDeepEqual(read(directory), none, 'lbd reads what it wrote');
        const original = join(scratch(t), name);
        renameSync(join(directory, name), original);
        plant(t, join(directory, name), original);
        assert.deepEqual(read(directory), none);
      });
    }

    test('it is not written through a link', async (t) => {
      const directory = scratch(t);
      const victim = join(scratch(t), 'victim');
      writeFileSync(victim, 'as it was');
      symlinkSync(victim, join(directory, `${name}.new`));
      if (!isMark) symlinkSync(victim, join(directory, name));
      await write(directory);
      assert.equal(readFileSync(victim, 'utf8'), 'as it was');
      assert.ok(lstatSync(join(directory, name)).isFile());
    });

    const needsRoot = process.geteuid?.() !== 0 && 'needs root, to give a directory away';
    test('when root writes it, the service can read it', { skip: needsRoot }, async (t) => {
      const directory = scratch(t);
      chownSync(directory, 65_534, 65_533);
      await write(directory);
      const { uid, gid, mode } = statSync(join(directory, name));
      assert.deepEqual([uid, gid, mode & 0o777], [65_534, 65_533, 0o640]);
    });
  });
}

function accountToken(): string {
  const encoded = (value: object): string => Buffer.from(JSON.stringify(value)).toString('base64url');
  const claims = { sub: 'system:serviceaccount:kube-system:lbd', iat: 1, exp: 2_000_000_000 };
  return `${encoded({ alg: 'none' })}.${encoded(claims)}.c2lnbmF0dXJl`;
}
