import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem, problemList } from '../../../../../src/daemon/messages/problems/problem.ts';
import {
  decodeHostReport,
  encodeHostReport,
  hostReportOf,
} from '../../../../../src/daemon/status/cluster/host-report.ts';
import { publicProblem } from '../../../../../src/daemon/status/cluster/public-text.ts';
import type { BgpPeerStatus } from '../../../../../src/daemon/types.ts';
import { MAX_REPORT_BYTES } from '../../../../../src/election/wire/report-frame.ts';
import { ip, statusDocument } from '../../../cli/support/status-document.ts';
import { fc } from '../../../fast-check.ts';

const { config } = statusDocument();

function peer(fields: Partial<BgpPeerStatus> = {}): BgpPeerStatus {
  const advertised = { v4: 2, v6: 1 };
  return {
    name: 'tor',
    address: ip('192.0.2.1'),
    asn: 64_513,
    state: 'established',
    sinceMs: 5,
    sessions: 1,
    advertised,
    reason: undefined,
    ...fields,
  };
}

test("a report has the host's own problems, and not those that every host sees", () => {
  const problems = [
    problem('member-dead', { variant: 'dead', host: 'edge-2' }),
    problem('service-refused', { reason: 'full', service: 'default/web' }),
    problem('drained', {}),
  ];
  assert.deepEqual(
    hostReportOf(statusDocument({ problems })).problems.map(({ code }) => code),
    ['drained'],
  );
});

test('a report does not change with the age of a BGP session, or its attempts to connect', () => {
  const reportOf = (fields: Partial<BgpPeerStatus>) =>
    hostReportOf(statusDocument({ bgp: { peers: [peer(fields)] } }));
  assert.deepEqual(reportOf({ state: 'idle' }), reportOf({ state: 'connecting', sinceMs: 900, sessions: 7 }));
  assert.deepEqual(reportOf({}).bgpSessions, [
    { peer: 'tor', address: '192.0.2.1', asn: 64_513, state: 'established', routes: 3 },
  ]);
});

test("a report has no secret, and no value from the host's files", () => {
  const error =
    '/etc/lbd.toml:3: gossip.label: expected a name, got "hunter2 \\" hunter2"; did you mean "hunter2"?';
  const status = statusDocument({
    config: {
      ...config,
      reloadProblems: [error, '/etc/lbd.toml:4: log.level: expected "info", got "x: ConfigMap a/b: hunter2"'],
    },
    bgp: { peers: [peer({ state: 'idle', reason: 'the router says: password=hunter2' })] },
    problems: [
      problem('reload-refused', { reason: error }),
      problem('config-warning', { variant: 'setting', reason: error }),
      problem('api-unreachable', {
        reason: 'cannot reach https://admin:hunter2@proxy',
        server: 'https://admin:hunter2@api',
      }),
      problem('lease-failed', {
        reason: 'the response was: Authorization: Bearer hunter2, and https://ipam/?token=hunter2',
      }),
    ],
  });
  const report = hostReportOf(status);
  assert.doesNotMatch(JSON.stringify(report), /hunter2/);
  assert.equal(
    report.rejectedConfigs[0]?.errors[0],
    '/etc/lbd.toml:3: gossip.label: expected a name, got (removed); did you mean (removed)?',
  );
});

test('a rejected ConfigMap is reported with its revision and its errors, which keep their values', () => {
  const texts = Array.from(
    { length: 12 },
    (_, line) => `ConfigMap kube-system/lbd:${line}: expected an IP, got "10.0.0"`,
  );
  const problems = problemList(texts, (text) =>
    problem('config-map-refused', {
      reason: text,
      source: 'revision 11111111',
      namespace: 'kube-system',
      name: 'lbd',
    }),
  );
  const configMap = { name: 'kube-system/lbd', revision: '11111111', refused: '22222222' };
  const report = hostReportOf(statusDocument({ config: { ...config, configMap }, problems }));
  assert.deepEqual(report.rejectedConfigs, [
    {
      source: 'config-map',
      configMapRevision: '22222222',
      errors: [...problems.slice(0, 10).map(({ text }) => text), '… and 2 more'],
    },
  ]);
  assert.equal(report.problems.length, 1);
});

test('a report of any size fits its frame, counts what it omits, and keeps the sessions that are down', () => {
  const text = '\u0001😀'.repeat(1_000);
  const many = <Item>(item: Item): Item[] => Array(300).fill(item);
  const report = hostReportOf(
    statusDocument({
      config: { ...config, reloadProblems: many(text) },
      bgp: { peers: [...many(peer()), peer({ state: 'idle', reason: text })] },
      problems: many(problem('lease-failed', { reason: text })),
    }),
  );
  const body = encodeHostReport(report);
  assert.ok(body.length <= MAX_REPORT_BYTES);
  assert.deepEqual(decodeHostReport(body), report);
  assert.deepEqual(
    [
      report.problems.length + report.omitted.problems,
      report.bgpSessions.length + report.omitted.bgpSessions,
    ],
    [300, 301],
  );
  assert.equal(report.bgpSessions[0]?.state, 'down');
});

test('decodeHostReport() ignores unknown fields, and rejects anything that is not a report', async () => {
  const report = hostReportOf(statusDocument());
  assert.deepEqual(decodeHostReport(Buffer.from(JSON.stringify({ ...report, later: 1 }))), report);
  assert.equal(
    decodeHostReport(Buffer.from(JSON.stringify({ ...report, problems: [{ text: 1 }] }))),
    undefined,
  );
  await fc.assert(
    fc.property(
      fc.oneof(fc.string(), fc.json()),
      (text) => decodeHostReport(Buffer.from(text)) === undefined,
    ),
  );
});

test("a host's report keeps only the remedies that lbd suggests", () => {
  const own = publicProblem(problem('member-dead', { variant: 'dead', host: 'node3' }));
  const report = hostReportOf(statusDocument());
  const problems = [own, { ...own, remedy: `${own.remedy}; id` }];
  assert.deepEqual(
    decodeHostReport(encodeHostReport({ ...report, problems }))?.problems.map(({ remedy }) => remedy),
    ['ssh node3 systemctl status lbd', undefined],
  );
});
