import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  IpamSync,
  MAX_CHANGES,
  MAX_CREATES,
} from '../../../../../src/daemon/controllers/allocation/external-ipam-sync.ts';
import type { IpamClient, IpamRecord, WantedRecord } from '../../../../../src/ipam/external/types.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';
import { ip } from '../../../ipam/fixtures.ts';

/** An IPAM with two expired records of deleted Services. */
class Leftovers implements IpamClient {
  records: readonly IpamRecord[] = ['192.0.2.1', '192.0.2.2'].map((address, id) => {
    return { ip: ip(address), id, service: 'shop/old' as ServiceKey, text: '', hostName: '' };
  });
  onRead = () => {};
  onRemove = () => {};

  async read() {
    this.onRead();
    return { records: this.records, fullyUsedRanges: [] };
  }
  async create() {
    return [];
  }
  async update(): Promise<undefined> {}
  async remove(record: IpamRecord): Promise<undefined> {
    this.records = this.records.filter((each) => each !== record);
    this.onRemove();
  }
  async mayWrite(): Promise<undefined> {
    return undefined;
  }

  close() {}
}

/** Runs the loop until it waits for its timer. The client answers at once, but a comparison may take several turns. */
async function lookOnce(loop: IpamSync): Promise<void> {
  loop.schedule();
  while (loop.isRunning) await new Promise(setImmediate);
}

type Host = { isDoubted: boolean; isAllocator: boolean };

for (const [what, expected, arrange] of [
  ['deletes what nothing needs any more', 0, () => {}],
  [
    'deletes nothing while the list of Services is doubted',
    2,
    (host) => {
      host.isDoubted = true;
    },
  ],
  [
    'stops deleting when the doubt begins',
    1,
    (host, client) => {
      client.onRemove = () => {
        host.isDoubted = true;
      };
    },
  ],
  [
    'deletes nothing when another host became the allocator meanwhile',
    2,
    (host, client) => {
      client.onRead = () => {
        host.isAllocator = false;
      };
    },
  ],
  [
    'stops deleting when another host becomes the allocator',
    1,
    (host, client) => {
      client.onRemove = () => {
        host.isAllocator = false;
      };
    },
  ],
] as readonly (readonly [string, number, (host: Host, client: Leftovers) => void])[]) {
  test(`IpamSync ${what}`, async (context) => {
    const client = new Leftovers();
    const host: Host = { isDoubted: false, isAllocator: true };
    arrange(host, client);
    const loop = new IpamSync({
      config: { name: 'netbox', type: 'netbox', url: 'http://netbox.invalid', owner: 'edge-1' },
      client,
      pools: () => [],
      wantedRecords: () => new Map(),
      serviceExists: () => false,
      keepMs: () => 0,
      mayWrite: () => host.isAllocator,
      hasUnconfirmedDeletions: () => host.isDoubted,
      onChange: () => {},
      logger: SILENT_LOGGER,
      now: bootTimeMs,
    });
    context.after(() => loop.close());
    await lookOnce(loop);
    assert.equal(client.records.length, expected);
  });
}

test('IpamSync creates records in batches, so that no Service waits for all the others', async (context) => {
  const client = new Leftovers();
  client.records = [];
  const made: number[] = [];
  const create = async (records: readonly WantedRecord[]) => {
    if (records.length > 0) made.push(records.length);
    const news = records.map((each, id) => ({
      ip: each.ip,
      id,
      service: each.service,
      text: '',
      hostName: '',
    }));
    client.records = [...client.records, ...news];
    return [];
  };
  const wanted = Array.from({ length: 2 * MAX_CREATES + 1 }, (_, index): WantedRecord => {
    const address = ip(`10.0.${index >> 8}.${index & 255}`);
    const service = `shop/s${index}` as ServiceKey;
    return { ip: address, service, hostName: undefined, pool: 'p', isInUse: false, mayBeWritten: true };
  });
  const recorded: number[] = [];
  const loop = new IpamSync({
    config: { name: 'netbox', type: 'netbox', url: 'http://netbox.invalid', owner: 'edge-1' },
    client: Object.assign(client, { create }),
    pools: () => [],
    wantedRecords: () => new Map(wanted.map((each) => [each.ip, each])),
    serviceExists: () => true,
    keepMs: () => 0,
    mayWrite: () => true,
    hasUnconfirmedDeletions: () => false,
    onChange: () => recorded.push(wanted.filter((each) => loop.view?.isRecorded(each.ip)).length),
    logger: SILENT_LOGGER,
    now: bootTimeMs,
  });
  context.after(() => loop.close());
  await lookOnce(loop);
  assert.deepEqual(made, [MAX_CREATES, MAX_CREATES, 1]);
  assert.deepEqual(recorded.slice(0, 4), [0, MAX_CREATES, 2 * MAX_CREATES, wanted.length]);
});

test('IpamSync looks for Services that need a record while it deletes many others', async (context) => {
  const client = new Leftovers();
  client.records = Array.from({ length: 2 * MAX_CHANGES + 1 }, (_, id) => {
    return { ip: ip(`10.0.0.${id}`), id, service: 'shop/old' as ServiceKey, text: '', hostName: '' };
  });
  const seen: number[] = [];
  client.onRead = () => seen.push(client.records.length);
  const loop = new IpamSync({
    config: { name: 'netbox', type: 'netbox', url: 'http://netbox.invalid', owner: 'edge-1' },
    client,
    pools: () => [],
    wantedRecords: () => new Map(),
    serviceExists: () => false,
    keepMs: () => 0,
    mayWrite: () => true,
    hasUnconfirmedDeletions: () => false,
    onChange: () => {},
    logger: SILENT_LOGGER,
    now: bootTimeMs,
  });
  context.after(() => loop.close());
  await lookOnce(loop);
  assert.deepEqual(seen, [2 * MAX_CHANGES + 1, MAX_CHANGES + 1, 1, 0]);
});

test('IpamSync serves namespaces round-robin', async (context) => {
  const owners = [...Array.from({ length: MAX_CREATES }, (_, index) => `tenant/s${index}`), 'shop/web'];
  const wanted = owners.map((owner, index): WantedRecord => {
    const how = { hostName: undefined, pool: 'web', isInUse: false, mayBeWritten: true };
    return { ip: ip(`192.0.2.${index}`), service: owner as ServiceKey, ...how };
  });
  let first: readonly WantedRecord[] | undefined;
  const create = async (records: readonly WantedRecord[]) => {
    first ??= records;
    return [];
  };
  const loop = new IpamSync({
    config: { name: 'netbox', type: 'netbox', url: 'http://netbox.invalid', owner: 'edge-1' },
    client: Object.assign(new Leftovers(), { records: [], create }),
    pools: () => [],
    wantedRecords: () => new Map(wanted.map((each) => [each.ip, each])),
    serviceExists: () => true,
    keepMs: () => 0,
    mayWrite: () => first === undefined,
    hasUnconfirmedDeletions: () => false,
    onChange: () => {},
    logger: SILENT_LOGGER,
    now: bootTimeMs,
  });
  context.after(() => loop.close());
  await lookOnce(loop);
  assert.equal(first?.[1]?.service, 'shop/web');
});
