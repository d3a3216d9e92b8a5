/** Every node may write `lbd-status`, so no document may crash the plugin, control the terminal or extend a command. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { explanationContent } from '../../../../src/cli/workstation/explain.ts';
import {
  bgpContent,
  membersContent,
  poolsContent,
  renderView,
  statusContent,
} from '../../../../src/cli/workstation/render-cluster.ts';
import { helmRemedyOf } from '../../../../src/daemon/messages/helm-remedy.ts';
import { PROBLEM_KINDS } from '../../../../src/daemon/messages/problems/problem-codes.ts';
import {
  MAX_DEPTH,
  MAX_ENTRY_LENGTH,
  MAX_LABEL_LENGTH,
  MAX_MESSAGE_LENGTH,
  parseClusterStatus,
} from '../../../../src/daemon/status/cluster/parse.ts';
import type { ClusterStatus } from '../../../../src/daemon/status/cluster/types.ts';
import { colourPaint, type Paint } from '../../../../src/lib/text/table.ts';

const PROBLEM = {
  severity: 'error',
  code: 'member-dead',
  text: 'node3 is dead',
  remedy: 'ssh node3 systemctl status lbd',
  subjects: { host: 'node3' },
};
const TIME = '2027-01-05T09:30:00Z';

/** Has every field. */
const DOCUMENT = {
  version: 1,
  updatedAt: TIME,
  staleAt: TIME,
  allocator: 'node1',
  kubernetes: { loadBalancerClass: 'example.com/lbd', compat: ['metallb'] },
  migration: { from: 'MetalLB', hosts: ['node1'], missing: ['a pool'] },
  omitted: { vips: 1 },
  problems: [PROBLEM, { ...PROBLEM, omitted: 2 }],
  hosts: [
    {
      ...{ name: 'Edge_2', node: 'edge-2', state: 'alive', drained: true, nodeStates: ['cordoned'] },
      ...{
        version: '0.8.0',
        configDigest: '5e1f0c7a',
        configMapRevision: '7a',
        faults: ['Services do not answer probes through it'],
      },
      ...{ health: 'warning', problems: [PROBLEM] },
    },
  ],
  nodesWithoutLbd: ['node4'],
  rejectedConfigs: [{ hosts: ['node1'], source: 'config-map', configMapRevision: '7b', errors: ['a typo'] }],
  pools: [
    { name: 'lan', addresses: ['192.0.2.8/29'], families: [{ family: 'v4', size: '8', used: 2, free: '6' }] },
  ],
  bgpSessions: [
    { host: 'node1', peer: 'tor', state: 'down', routes: 1, heldBy: 'MetalLB', reason: 'refused' },
  ],
  pending: [{ service: 'shop/new', state: 'pending', reason: 'no pool' }],
  vips: [
    {
      ...{ ip: '192.0.2.9', services: ['shop/web', 'shop/db'], moreServices: 1, mode: 'layer2' },
      ...{ state: 'announced', owner: 'node1', standby: 'Edge_2', reason: 'probing' },
    },
  ],
};

const parse = (fields: object) => parseClusterStatus(JSON.stringify({ ...DOCUMENT, ...fields }));

function parsed(fields: object): ClusterStatus {
  const result = parse(fields);
  assert.ok(result.ok, JSON.stringify(result));
  return result.value;
}

/** Yields a copy of `value` for each of its parts, with `junk` in that part's place, and the part's path. */
function* withEachReplaced(value: unknown, junk: unknown, path = ''): Iterable<readonly [unknown, string]> {
  yield [junk, path];
  if (typeof value !== 'object' || value === null) return;
  for (const [key, part] of Object.entries(value)) {
    for (const [copy, at] of withEachReplaced(part, junk, `${path}.${key}`))
      yield [Array.isArray(value) ? value.with(Number(key), copy) : { ...value, [key]: copy }, at];
  }
}

/** Checks the style as the terminal's paint does, but adds no escape sequences. */
const paint: Paint = (style, text) => (colourPaint(style, text) === '' ? '' : text);

function allPages(status: ClusterStatus): string {
  const view = { ...status, context: 'test', ageMs: 0, isStale: true, isTruncated: false };
  const vips = status.vips.map((vip) => ({ ...vip, pool: status.pools[0]?.name }));
  return [
    ...[statusContent, membersContent, poolsContent, bgpContent].map((content) => content(status)),
    explanationContent({ services: [], vips }, status, paint),
  ]
    .map((content) => renderView({ view, status }, content, paint, {}))
    .join('');
}

test('a valid document keeps all its fields, also unknown ones', () => {
  assert.deepEqual(parsed({ later: { a: 1 } }), { ...DOCUMENT, later: { a: 1 } });
});

test('no value in any field crashes a page, controls the terminal or begins a line', () => {
  const texts = ['\u001b[31m\r\u009b\u202e\nforged', 'constructor', '', 'x'.repeat(10_000)];
  const others: unknown[] = [null, 7, [], [[]], {}, { toString: null }];
  for (const junk of [...texts, ...others]) {
    for (const [document, path] of withEachReplaced(DOCUMENT, junk)) {
      const result = parseClusterStatus(JSON.stringify(document));
      const text = result.ok ? allPages(result.value) : result.error;
      assert.doesNotMatch(text, /[^ -~…\n]|^forged|x{2001}/m, path);
    }
  }
});

test('an unknown field does not replace a known one of its parent or row', () => {
  const families = [{ family: 'v4', used: 1, free: '1', name: null, addresses: 7 }];
  const pending = [{ service: 'shop/new', state: 'pending', services: null, owner: null }];
  const status = parsed({ pools: [{ name: 'lan', addresses: [], families }], pending });
  assert.match(allPages(status), /shop\/new +pending.*^lan +v4/ms);
});

test('a name that a shell or ssh would interpret makes the document invalid', () => {
  for (const name of ['node1;id', 'node1$(id)', 'a b', '-oLogLevel=quiet', 'a\n', '', 'n'.repeat(254)]) {
    const refused = [...withEachReplaced(DOCUMENT, name)]
      .filter(([document]) => !parseClusterStatus(JSON.stringify(document)).ok)
      .map(([, path]) => path);
    const ofHosts = ['.allocator', '.hosts.0.name', '.hosts.0.node', '.vips.0.owner', '.vips.0.standby'];
    for (const path of [...ofHosts, '.pools.0.name']) assert.ok(refused.includes(path), `${path}: ${name}`);
  }
});

test('a remedy stays only if it is a command of lbd with plain arguments', () => {
  const isKept = (code: string, remedy: string | undefined) =>
    'remedy' in (parsed({ problems: [{ ...PROBLEM, code, remedy }] }).problems[0] ?? {});
  for (const [code, { remedy }] of Object.entries(PROBLEM_KINDS)) {
    const filled = (word: string) => remedy.replaceAll(/\{\w+\}/g, () => word);
    assert.ok(isKept(code, filled('shop/web-1.a:b')), code);
    const withBadWords = ['a;id', '$(id)', 'a b', '-oLogLevel', "'a'"]
      .map(filled)
      .filter((each) => each !== remedy);
    for (const forged of [`${filled('a')}; id`, `${filled('a')}\nid`, `id; ${filled('a')}`, ...withBadWords])
      assert.ok(!isKept(code, forged), forged);
  }
  assert.ok(isKept('config-map-refused', helmRemedyOf({ helm: { release: 'lbd', namespace: 'lb' } })));
  assert.ok(!isKept('of-a-later-release', 'id'));
});

test('long text is cut, and a document that is too large or too deep is refused', () => {
  const long = 'x'.repeat(5_000);
  const [row] = parsed({ pending: [{ service: long, state: 'pending', reason: long }] }).pending;
  assert.deepEqual([row?.service.length, row?.reason?.length], [MAX_LABEL_LENGTH, MAX_MESSAGE_LENGTH]);
  const nested = (levels: number) => `${'['.repeat(levels)}${']'.repeat(levels)}`;
  const withLater = (json: string) =>
    parseClusterStatus(JSON.stringify(DOCUMENT).replace('{', `{"later":${json},`));
  assert.ok(withLater(nested(MAX_DEPTH - 1)).ok);
  for (const levels of [MAX_DEPTH, 200_000])
    assert.deepEqual(withLater(nested(levels)), {
      ok: false,
      error: `is nested more than ${MAX_DEPTH} levels deep`,
    });
  assert.ok(!withLater(`"${'x'.repeat(MAX_ENTRY_LENGTH)}"`).ok);
});
