import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { EndpointRecord, type NodesByVip } from '../../../../src/daemon/state/endpoint-record.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';

const YIELDING = new Map([['n9', 'is not ready']]);

function directoryFor(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-endpoints-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

function known(entries: Readonly<Record<string, readonly string[]>>): NodesByVip {
  return new Map(Object.entries(entries).map(([ip, nodes]) => [ip as Ip, new Set(nodes)]));
}

async function afterRestart(directory: string, learned: NodesByVip) {
  const record = new EndpointRecord(directory, SILENT_LOGGER);
  record.update({ endpoints: learned, yielding: YIELDING });
  await record.close();
  const { lastKnown: after } = new EndpointRecord(directory, SILENT_LOGGER);
  assert.deepEqual(after?.yielding, YIELDING);
  return after?.endpoints;
}

test('the next run loads the nodes with endpoints, including an empty list', async (t) => {
  const directory = directoryFor(t);
  assert.equal(new EndpointRecord(directory, SILENT_LOGGER).lastKnown, undefined);
  const first = known({ '10.0.0.1': ['n1', 'n2'], '10.0.0.2': [] });
  assert.deepEqual(await afterRestart(directory, first), first);
  const any: NodesByVip = new Map([['10.0.0.3' as Ip, undefined]]);
  assert.deepEqual(await afterRestart(directory, any), any, 'any node may serve it');
  for (const next of [known({ '10.0.0.1': ['n1', 'n3'], '10.0.0.2': [] }), known({})])
    assert.deepEqual(await afterRestart(directory, next), next);
});

test('the next run loads the nodes of each Service on a shared VIP', async (t) => {
  const directory = directoryFor(t);
  const sharers = new Map([
    [
      '10.0.0.1' as Ip,
      new Map([
        ['x/web', new Set(['n1'])],
        ['x/any', undefined],
      ]),
    ],
  ]);
  const record = new EndpointRecord(directory, SILENT_LOGGER);
  record.update({ endpoints: known({ '10.0.0.1': ['n1'] }), sharers, yielding: YIELDING });
  await record.close();
  assert.deepEqual(new EndpointRecord(directory, SILENT_LOGGER).lastKnown?.sharers, sharers);
});

test('an unchanged record is not written again', async (t) => {
  const directory = directoryFor(t);
  const same = () => known({ '10.0.0.1': ['n1'] });
  await afterRestart(directory, same());
  const file = join(directory, 'endpoints.json');
  writeFileSync(file, `${readFileSync(file, 'utf8')}\n`);
  const before = readFileSync(file, 'utf8');
  await afterRestart(directory, same());
  assert.equal(readFileSync(file, 'utf8'), before);
});

test('VIPs beyond the limit of names are left out', async (t) => {
  const nodes = Array.from({ length: 60_000 }, (_, index) => `n${index}`);
  const many = known({ '10.0.0.1': nodes, '10.0.0.2': nodes });
  assert.deepEqual([...((await afterRestart(directoryFor(t), many)) ?? []).keys()], ['10.0.0.1']);
});
