/** What `lbctl status`, the status page and `kubectl lbd status` make of the same state: counts, host names, remedies and order. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import { renderView, statusContent } from '../../../../src/cli/workstation/render-cluster.ts';
import { problem, problemList } from '../../../../src/daemon/messages/problems/problem.ts';
import { PROBLEM_KINDS } from '../../../../src/daemon/messages/problems/problem-codes.ts';
import { remoteRemedy } from '../../../../src/daemon/messages/problems/remote-remedy.ts';
import { clusterStateOf } from '../../../../src/daemon/status/cluster/cluster-state.ts';
import {
  decodeHostReport,
  encodeHostReport,
  hostReportOf,
} from '../../../../src/daemon/status/cluster/host-report.ts';
import { parseClusterStatus } from '../../../../src/daemon/status/cluster/parse.ts';
import { PageContent } from '../../../../src/daemon/status/page-document.ts';
import type { Problem, ServiceStatus, StatusDocument } from '../../../../src/daemon/types.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { electionStatus, member } from '../../cli/support/election-status.ts';
import { ip, statusDocument } from '../../cli/support/status-document.ts';

const TIME = '2027-01-05T09:30:00Z';

/** The status of edge-1, the allocator. */
function statusWith(fields: Partial<StatusDocument>): StatusDocument {
  const members = [member('edge-1', { isSelf: true }), member('edge-2')];
  return statusDocument({ election: electionStatus({ members }), ...fields });
}

function pageOf(status: StatusDocument) {
  return new PageContent(status, { latest: () => [] }).document([]);
}

/** The output of `kubectl lbd status`, after the reports and the document have passed their codecs. */
function onWorkstation(status: StatusDocument, problemsOfEdge2: readonly Problem[] = []): string {
  const reportOf = (each: StatusDocument) =>
    decodeHostReport(encodeHostReport(hostReportOf(each))) ?? assert.fail();
  const reports = new Map([
    ['edge-1', reportOf(status)],
    ['edge-2', reportOf(statusWith({ problems: problemsOfEdge2 }))],
  ]);
  const state = runAllSteps(
    clusterStateOf({ status, configDigest: 'abcd', kubernetes: { compat: [] }, nodes: undefined, reports }),
  );
  const parsed = parseClusterStatus(
    JSON.stringify({ ...state, omitted: undefined, version: 1, updatedAt: TIME, staleAt: TIME }),
  );
  assert.ok(parsed.ok);
  const view = {
    context: 'lab',
    allocator: 'edge-1',
    updatedAt: TIME,
    staleAt: TIME,
    ageMs: 0,
    isStale: false,
    isTruncated: false,
  };
  return renderView({ view, status: parsed.value }, statusContent(parsed.value), plainPaint, {});
}

function many(length: number, problemOf: (index: number) => Problem): readonly Problem[] {
  return problemList([...Array(length).keys()], problemOf);
}

const failedProbes = (length: number, host: string) =>
  many(length, (index) =>
    problem('probe-failed', { service: `shop/s${index}`, address: `192.0.2.${index}`, host }),
  );
const unowned = (length: number, reasonOf: (index: number) => string) =>
  many(length, (index) =>
    problem('address-unowned', { address: `192.0.2.${index}`, reason: reasonOf(index) }),
  );

for (const [title, problems, text, errors, warnings] of [
  ['7 Services through one host', failedProbes(7, 'edge-2'), '1 warning', 0, 1],
  ['50 Services through one host', failedProbes(50, 'edge-2'), '1 warning', 0, 1],
  ['two broken hosts', [...failedProbes(3, 'edge-1'), ...failedProbes(3, 'edge-2')], '2 warnings', 0, 2],
  [
    "a host's error and its failed probes",
    [problem('host-not-forwarding', { reason: 'no pod' }), ...failedProbes(7, 'edge-1')],
    '1 error',
    1,
    0,
  ],
  ['50 VIPs with one reason', unowned(50, () => 'no NIC'), '1 error', 1, 0],
  ['50 VIPs with a reason each', unowned(50, (index) => `reason ${index}`), '50 errors', 50, 0],
  [
    "groups of the allocator's and of the cluster's problems",
    [
      ...unowned(2, () => 'no NIC'),
      ...many(2, (index) => problem('address-failed', { address: `192.0.2.${index}`, reason: 'EPERM' })),
    ],
    '2 errors',
    2,
    0,
  ],
] as const)
  test(`every summary counts causes: ${title}`, () => {
    const status = statusWith({ problems });
    assert.match(renderStatus(status, plainPaint), new RegExp(`^edge-1: ${text}[;\\n]`));
    assert.deepEqual(pageOf(status).causes, { errors, warnings });
    assert.equal(onWorkstation(status).split('\n')[0], `context lab: ${text}`);
  });

test('on a workstation, a problem names its host once, and its remedy says where to run it', () => {
  const status = statusWith({ problems: unowned(1, () => 'no NIC') });
  const text = onWorkstation(status, [
    problem('host-slow', { host: 'edge-2' }),
    problem('lease-failed', { reason: '403' }),
  ]);
  assert.match(text, /^WARNING +edge-2 responds too slowly.*\n +on edge-2: top$/m);
  assert.match(text, /^ERROR +edge-2: .*403.*\n +on edge-2: lbctl check$/m);
  assert.match(text, /^ +on edge-1: lbctl explain 192\.0\.2\.0$/m);
  assert.equal(pageOf(status).problems.rows[0]?.remedy, 'on edge-1: lbctl explain 192.0.2.0');
});

test('every remedy names a host, unless it needs only the API server', () => {
  for (const { remedy } of Object.values(PROBLEM_KINDS)) {
    const shown = remoteRemedy(remedy, 'edge-1');
    if (!shown.startsWith('on edge-1: ')) assert.match(shown, /^(?:kubectl|ssh \{host\}) [^/|]*$/);
  }
});

test('VIPs have the same order however their Services arrived, and whichever host lists them', () => {
  const service = (name: string, ...ips: string[]): ServiceStatus => ({
    name,
    addresses: ips.map((each) => ip(each)),
    state: ips.length > 0 ? 'announced' : 'refused',
    reason: undefined,
  });
  const others = [
    service('a/z'),
    service('a/y'),
    service('a/a', '2001:db8::10', '192.0.2.10'),
    service('a/c', '192.0.2.9'),
    service('a/b', '192.0.2.9', '2001:db8::9'),
  ];
  const routed = service('a/r', '198.51.100.1');
  const leftToOthers = { ...routed, reason: 'other hosts serve it', isLeftToOthers: true } as const;
  const expected = [
    '- a/y',
    '- a/z',
    '192.0.2.9 a/b',
    '192.0.2.10 a/a',
    '198.51.100.1 a/r',
    '2001:db8::9 a/b',
    '2001:db8::10 a/a',
  ];
  for (const services of [
    [...others, routed],
    [leftToOthers, ...others.toReversed()],
  ]) {
    const status = statusWith({ services });
    assert.deepEqual(
      pageOf(status).addresses.rows.map(({ ip = '-', services }) => `${ip} ${services[0]}`),
      expected,
    );
    assert.deepEqual(
      onWorkstation(status)
        .match(/^\S+ +a\/\w/gm)
        ?.map((row) => row.replace(/ +/, ' ')),
      expected,
    );
  }
});
