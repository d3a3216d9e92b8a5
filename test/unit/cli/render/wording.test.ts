import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EventLines, type ShownEvent } from '../../../../src/cli/render/render-events.ts';
import { renderExplanation } from '../../../../src/cli/render/render-explain.ts';
import { membersCell, renderMembers } from '../../../../src/cli/render/render-members.ts';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import type { ServiceStatus } from '../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import { LOG_EVENTS } from '../../../../src/lib/log/log-events.ts';
import { sentenceOf } from '../../../../src/lib/log/log-sentence.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { member, overview, owner } from '../support/election-status.ts';
import { ip, statusDocument } from '../support/status-document.ts';

const REMARK = 'h1: its node h1 is excluded from load balancing, but no better host is available';

function withReasons(reasonOf: (vip: string, index: number) => string, count = 3) {
  const services = Array.from({ length: count }, (_, index): ServiceStatus => {
    const vip = `192.0.2.${index + 1}`;
    return {
      name: `default/s${index}`,
      addresses: [ip(vip)],
      state: 'announced',
      reason: reasonOf(vip, index),
    };
  });
  return statusDocument({ services });
}

test('status prints a long remark that several Services share once, unless it is verbose', () => {
  const document = withReasons((_, index) => (index === 2 ? `${REMARK}, unlike the others` : REMARK));
  const text = renderStatus(document, plainPaint);
  assert.equal(text.match(/^default\/s[01] .* \[1\]$/gm)?.length, 2);
  assert.match(text, /^default\/s2 .*, unlike the others$/m);
  assert.ok(text.endsWith(`\n[1] ${REMARK}\n`), text);
  assert.equal(renderStatus(document, plainPaint, { verbose: true }).split(REMARK).length - 1, 3);
});

test('remarks that differ only in the VIP of their row are one footnote', () => {
  const document = withReasons((vip) => `192.0.2.10 is on another NIC than ${vip}: that is unusual`);
  assert.match(
    renderStatus(document, plainPaint),
    /^\[1\] 192\.0\.2\.10 is on another NIC than the VIP: that/m,
  );
});

test('on a terminal, healthy Services with a footnote do not push the problems off the screen', () => {
  const document = withReasons(() => REMARK, 100);
  const text = renderStatus(document, plainPaint, { columns: 80, rows: 24 });
  assert.ok(text.split('\n').length <= 25, text);
  assert.match(text, /^\[1\] h1: its node/m);
});

test('explain says each thing once', () => {
  const [remark, note] = ['it is drained, but no better host is available', 'another machine answers for it'];
  const vip = ip('192.0.2.1');
  const address = {
    ip: vip,
    pool: 'default',
    local: { ip: vip, state: 'probing', reason: note } as AddressStatus,
    owner: owner(vip, { owner: 'edge-1', reason: `edge-1: ${remark}` }),
    members: [{ name: 'edge-1', role: 'owner', rank: 0, reason: remark } as const],
    obstacle: undefined,
  };
  const service = {
    name: 'default/a',
    state: 'allocated',
    addresses: [vip],
    allocation: '',
    reason: note,
  } as const;
  const text = renderExplanation(
    { version: 1, host: 'edge-1', gossips: true, services: [service], addresses: [address] },
    plainPaint,
  );
  for (const part of [remark, note]) assert.equal(text.split(part).length - 1, 1, text);
});

test('a stopped host is shown as stopped, and as drained only if an operator drained it', () => {
  const election = overview({
    members: [
      member('edge-1', { isSelf: true }),
      member('edge-2', { state: 'left', drained: true, isStopping: true }),
      member('edge-3', { state: 'left', drained: true }),
      member('edge-4'),
    ],
  });
  const text = renderMembers(election, plainPaint);
  assert.match(text, /^edge-2 +left +\S+ +- .* - +0 +its lbd was stopped$/m);
  assert.match(text, /^edge-3 +left .* yes +0 +its lbd was stopped$/m);
  assert.equal(membersCell(election), '1 of 3 other hosts alive, 2 stopped');
});

test('a member that has left is called stopped only if its lbd was stopped', () => {
  for (const [fields, reason, departure] of [
    [{ silence: 'silent' }, 'it became unreachable and was then removed', 'removed'],
    [{ silence: 'silent', drained: true }, 'it became unreachable and was then removed', 'removed'],
    [{ silence: 'silent', drained: true, isStopping: true }, 'its lbd was stopped', 'stopped'],
    [{ silence: 'restarting' }, 'its lbd was stopped', 'stopped'],
    [{}, 'it has left the cluster', 'gone'],
  ] as const) {
    const left = member('edge-2', { state: 'left', ...fields });
    const election = overview({ members: [member('edge-1', { isSelf: true }), left] });
    assert.match(renderMembers(election, plainPaint), new RegExp(`^edge-2 +left .* ${reason}$`, 'm'));
    assert.equal(membersCell(election), `no other host alive, 1 ${departure}`);
  }
});

test('equal events in a row are one line', () => {
  const noon = new Date(2026, 2, 1, 12).getTime();
  const events = ['closed', 'closed', 'closed', 'back', 'closed'].map(
    (text, index): ShownEvent => ({ atMs: noon + index * 5_000, severity: 'info', event: '', text }),
  );
  const lines = new EventLines(plainPaint, noon).render(events).trimEnd().split('\n');
  assert.deepEqual(
    lines.map((line) => line.replace(/^\S+ +/, '')),
    ['closed (2 more times in 10s)', 'back', 'closed'],
  );
});

test('a count in a log message agrees with its noun', () => {
  const avoided = (services: number) => sentenceOf('dead-nodes.avoided', { node: 'h2', services });
  assert.match(avoided(1), / 1 Service avoid/);
  assert.match(avoided(2), / 2 Services avoid/);
  assert.match(sentenceOf('kube.cache.full', { file: 'f', omitted: 1 }), /^1 Service does not fit/);
  // `staying()` gives a single VIP by its address.
  const counts = /\{[^}:]*\} (VIPs(?! stay)|Services|times|routes|connections|entries|changes)\b/;
  assert.deepEqual(
    Object.values(LOG_EVENTS).flatMap(({ text }) => (counts.test(text) ? text : [])),
    [],
  );
});

test('a VIP that this host never added is not said to be removed', () => {
  const dropped = (wasHeld: boolean) => sentenceOf('address.dropped', { ip: '192.0.2.1', wasHeld });
  assert.equal(dropped(true), '192.0.2.1 is no longer assigned to this host');
  assert.equal(dropped(false), '192.0.2.1 is not on this host, which has stopped trying to add it');
});
