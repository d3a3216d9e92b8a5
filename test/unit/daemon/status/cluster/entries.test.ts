import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { entriesOf, MAX_DATA_BYTES } from '../../../../../src/daemon/status/cluster/entries.ts';
import type {
  ClusterHost,
  ClusterState,
  ClusterStatus,
  ClusterVip,
} from '../../../../../src/daemon/status/cluster/types.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { UNPRINTABLE } from '../../../../../src/lib/text/printable.ts';
import { ip } from '../../../cli/support/status-document.ts';
import { blocksOf } from '../../../docs/pages.ts';

const TIMES = { updatedAt: '2027-01-05T09:30:00Z', staleAt: '2027-01-05T09:33:00Z' };
const EMPTY: ClusterState = {
  allocator: 'h0',
  kubernetes: { compat: [] },
  problems: [],
  hosts: [],
  nodesWithoutLbd: [],
  rejectedConfigs: [],
  pools: [],
  bgpSessions: [],
  pending: [],
  vips: [],
};
const POOL = { name: 'default', addresses: ['10.0.0.0/16'], families: [] };

function build(fields: Partial<ClusterState>) {
  const { status: text = '', 'status.json': json = '' } = runAllSteps(
    entriesOf({ ...EMPTY, ...fields }, TIMES),
  );
  return { text, json, document: JSON.parse(json) as ClusterStatus, bytes: Buffer.byteLength(text + json) };
}

function hostsOf(count: number, problemCount: number, text: string): readonly ClusterHost[] {
  const problems = Array(problemCount).fill({ severity: 'error', text });
  return Array.from({ length: count }, (_, index) => ({
    name: `h${index}`,
    state: 'alive',
    health: 'error',
    problems,
  }));
}

function vipsOf(count: number, reason: string): readonly ClusterVip[] {
  return Array(count).fill({
    ip: ip('10.0.0.1'),
    services: ['shop/web'],
    mode: 'layer2',
    state: 'allocated',
    reason,
  });
}

test("the reference page's text is that of its document", () => {
  const blocks = blocksOf(
    readFileSync(new URL('../../../../../docs/reference/status-config-map.md', import.meta.url), 'utf8'),
  );
  const blockOf = (wanted: string) => blocks.find(({ language }) => language === wanted)?.text ?? '';
  const example: ClusterStatus = JSON.parse(blockOf('json'));
  const { text, document } = build(example);
  assert.deepEqual(document, example);
  assert.equal(text.trimEnd(), blockOf('text').trimEnd());
});

test('VIPs are truncated first, by bytes, and both entries say so', () => {
  const hosts = hostsOf(100, 3, 'eth0 is down');
  const { text, document, bytes } = build({ hosts, pools: [POOL], vips: vipsOf(10_000, '€'.repeat(100)) });
  assert.ok(bytes <= MAX_DATA_BYTES && bytes > 0.99 * MAX_DATA_BYTES, `${bytes}`);
  assert.deepEqual(
    [document.hosts, document.pools, document.omitted],
    [hosts, [POOL], { vips: 10_000 - document.vips.length }],
  );
  assert.match(text, new RegExp(`^Truncated: status.json omits ${document.omitted?.vips} vips`, 'm'));
});

test("many problems displace no host, no host's first problem, and no pool", () => {
  const { document, bytes } = build({
    hosts: hostsOf(200, 30, '\u202e'.repeat(200)),
    pools: [POOL],
    vips: vipsOf(5_000, ''),
    omitted: { hostProblems: 7 },
  });
  assert.ok(bytes <= MAX_DATA_BYTES, `${bytes}`);
  assert.deepEqual(
    [document.hosts.filter(({ problems }) => problems.length > 0).length, document.pools],
    [200, [POOL]],
  );
  assert.equal(
    document.hosts.flatMap(({ problems }) => problems).length + (document.omitted?.hostProblems ?? 0),
    6_007,
  );
});

test('the entries of 10,000 VIPs are built in steps', () => {
  assert.ok([...entriesOf({ ...EMPTY, vips: vipsOf(10_000, '') }, TIMES)].length >= 20);
});

test("a tenant's text adds no line and no control character, and survives in the JSON", () => {
  const reason = '"}\nerror: forged\u001b[2J\u202e\u0085';
  const fields = (text: string) => ({
    vips: vipsOf(1, text),
    problems: [{ severity: 'warning', text } as const],
  });
  const { text, json, document } = build(fields(reason));
  assert.equal(text.split('\n').length, build(fields('plain')).text.split('\n').length);
  assert.equal(`${text}${json}`.replaceAll('\n', '').match(UNPRINTABLE), null);
  assert.equal(document.vips[0]?.reason, reason);
});
