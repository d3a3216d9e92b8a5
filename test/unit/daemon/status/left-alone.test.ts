import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderStatus } from '../../../../src/cli/render/render-status.ts';
import {
  EventReporter,
  MAX_UNMANAGED_EVENTS,
  UNMANAGED_BATCH_MS,
} from '../../../../src/daemon/controllers/event-reporter.ts';
import { MAX_RANGES_IN_COMMAND, unmanagedMessage } from '../../../../src/daemon/messages/left-alone.ts';
import { MAX_UNMANAGED_LISTED, unmanagedStatus } from '../../../../src/daemon/status/left-alone-status.ts';
import type { IgnoredService } from '../../../../src/ipam/types.ts';
import type { EventNote } from '../../../../src/kube/types.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { instant } from '../../../../src/lib/time.ts';
import { statusDocument } from '../../cli/support/status-document.ts';
import { ip, type ServiceChange, service } from '../../ipam/fixtures.ts';

/** What status and Events say about Services that lbd leaves alone. test/netns/allocation/other-controllers.test.ts runs the commands. */

const SERVED = { loadBalancerClass: undefined, compat: ['kube-vip'] } as const;

function left(name: string, cause: IgnoredService['cause'], change: ServiceChange = {}): IgnoredService {
  return { service: service(name, change), cause, hasPoolAddress: false };
}

function ofClass(name: string, change: ServiceChange = {}): IgnoredService {
  return left(name, 'class', { loadBalancerClass: 'example.com/x', ...change });
}

function withRanges(length: number): IgnoredService {
  const sourceRanges = Array.from({ length }, (_, index) => ({
    network: ip(`198.51.100.${index}`),
    length: 32,
  }));
  return ofClass('web', { sourceRanges });
}

const MANY = Array.from({ length: 2 * MAX_UNMANAGED_LISTED }, (_, index) => ofClass(`s${index}`));
const OF_TENANT = ofClass('api', { namespace: 'shop' });
const LEFTOVER = left('old', 'foreign-address', { status: ['198.51.100.7'], ingressManager: 'cloud' });

function reporter(): (all: readonly IgnoredService[], nowMs?: number) => readonly EventNote[] {
  const notes: EventNote[] = [];
  const events = new EventReporter((note) => void notes.push(note), 'edge-1');
  return (all, nowMs = 0) => {
    runAllSteps(events.emitUnmanaged(all, SERVED, instant(nowMs)));
    assert.equal(events.droppedEventCount, 0);
    return notes.splice(0);
  };
}

test('status lists leftovers first, and a namespace with many Services displaces no other', () => {
  const { count, services = [] } = unmanagedStatus([...MANY, OF_TENANT, LEFTOVER], SERVED).leftAlone ?? {};
  assert.deepEqual([count, services.length], [MANY.length + 2, MAX_UNMANAGED_LISTED]);
  assert.equal(services[0]?.name, 'default/old');
  assert.ok(services.some(({ name }) => name === 'shop/api'));
  assert.deepEqual(unmanagedStatus([], SERVED), {});
});

test('lbctl status stays ok and short beside a second load balancer, and does not wrap a command', () => {
  const document = { ...statusDocument(), ...unmanagedStatus([...MANY, LEFTOVER], SERVED) };
  const lines = renderStatus(document, plainPaint, { columns: 80, rows: 40 }).split('\n');
  assert.match(lines[0] ?? '', /: ok, .*; 1001 left alone$/);
  assert.ok(lines.length <= 40);
  const command = `    ${unmanagedMessage(LEFTOVER, SERVED).command}`;
  assert.ok(!lines.includes(command));
  assert.ok(renderStatus(document, plainPaint, { columns: 80, verbose: true }).split('\n').includes(command));
  assert.ok(lines.includes('  and 999 more: see --all, or lbctl explain'));
  assert.match(renderStatus(document, plainPaint), /^ {2}and 981 more: see --json/m);
});

test('an unmanaged Service gets one Event, which is a warning only for a leftover', () => {
  const report = reporter();
  const kinds = report([OF_TENANT, LEFTOVER]).map(
    ({ service: { name }, type, reason }) => `${name} ${type} ${reason}`,
  );
  assert.deepEqual(kinds, ['api Normal LeftAlone', 'old Warning LeftAlone']);
  const changed = ofClass('api', { namespace: 'shop', status: ['198.51.100.8'] });
  assert.deepEqual(report([changed, LEFTOVER]), []);
});

test('thousands of Services of another class get their Events in batches, and displace no leftover and no other namespace', () => {
  const report = reporter();
  const all = [LEFTOVER, OF_TENANT, ...MANY];
  const names = report(all).map(({ service: { name } }) => name);
  assert.equal(names.length, MAX_UNMANAGED_EVENTS);
  assert.ok(names.includes('old') && names.includes('api'));
  assert.deepEqual(report(all, UNMANAGED_BATCH_MS - 1), []);
  for (let batch = 1; batch * MAX_UNMANAGED_EVENTS < all.length; batch++)
    names.push(...report(all, batch * UNMANAGED_BATCH_MS).map(({ service: { name } }) => name));
  assert.deepEqual(names.sort(), all.map(({ service: { name } }) => name).sort());
});

test('no text has a command that would lose source ranges', () => {
  const longest = withRanges(MAX_RANGES_IN_COMMAND);
  assert.match(unmanagedMessage(longest, SERVED).command ?? '', /"198\.51\.100\.63\/32"\]/);
  assert.match(
    reporter()([longest])[0]?.note ?? '',
    /^lbd ignores this Service, see "lbctl explain default\/web"/,
  );
  // An empty list stands for ranges that lbd could not read.
  for (const length of [MAX_RANGES_IN_COMMAND + 1, 0])
    assert.equal(unmanagedMessage(withRanges(length), SERVED).command, undefined);
});

test('the command for an ignored Service empties its status only if lbd would not take the address over', () => {
  const ignored = left('web', 'annotation', {
    annotations: { 'kube-vip.io/ignore': 'true' },
    status: ['198.51.100.7'],
  });
  assert.match(
    unmanagedMessage(ignored, SERVED).command ?? '',
    /kube-vip\.io\/ignore- && kubectl patch .*status/,
  );
  assert.match(
    unmanagedMessage({ ...ignored, hasPoolAddress: true }, SERVED).command ?? '',
    /kube-vip\.io\/ignore-$/,
  );
});
