/** test/cluster/installer-host.test.ts reads a real journal. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_LINES, serviceFailure } from '../../../../src/cli/installer/service-failure.ts';
import { LOG_EVENTS } from '../../../../src/lib/log/log-events.ts';

function line(id: string, MESSAGE: string, PRIORITY = '3') {
  return { _SYSTEMD_INVOCATION_ID: id, _TRANSPORT: 'stdout', MESSAGE, PRIORITY };
}

function failure(INVOCATION_ID: string, EXIT_CODE = 'exited') {
  return [
    { _PID: '1', INVOCATION_ID, EXIT_CODE, EXIT_STATUS: '1', MESSAGE: EXIT_CODE },
    { _PID: '1', INVOCATION_ID, UNIT_RESULT: 'exit-code', MESSAGE: 'failed' },
  ];
}

test('serviceFailure() has the errors of the last attempt that is over, without their times', () => {
  const journal = [
    line('a', 'an older error'),
    ...failure('a'),
    line('b', JSON.stringify({ event: 'daemon.crash-loop', crashes: 4, pause_ms: 1_000 })),
    line('b', JSON.stringify({ event: 'daemon.crashed', time: '2026-01-01T00:00:00Z', error: 'a bug' })),
    line('b', 'stopping', '6'),
    ...failure('b'),
    line('c', 'starting', '6'),
  ];
  assert.equal(serviceFailure('start', journal), 'exited; failed\nlbd crashed and will restart: a bug');
  assert.equal(serviceFailure('running', journal), undefined);
  const stopped = { MESSAGE_ID: '7ad2d189f7e94e70a38c781354912448' };
  assert.equal(serviceFailure('start', [...journal, stopped]), undefined);
});

test('serviceFailure() omits the count of crashes, however it is worded', (t) => {
  const event: { text: string } = LOG_EVENTS['daemon.crash-loop'];
  t.mock.property(event, 'text', 'crash number {crashes}');
  const journal = [line('a', 'crash number 14'), line('a', 'a bug'), ...failure('a')];
  assert.equal(serviceFailure('start', journal), 'exited; failed\na bug');
});

test("serviceFailure() limits other output, and puts systemd's reason last if lbd was killed", () => {
  const output = Array.from({ length: MAX_LINES + 1 }, () => line('a', 'output', '6'));
  assert.equal(
    serviceFailure('start', [...output, ...failure('a', 'killed')]),
    `${'output\n'.repeat(MAX_LINES)}killed; failed`,
  );
});

test('serviceFailure() redacts credentials and rejected values', () => {
  for (const text of [
    'https://me:hunter2@ipam.example',
    'token=hunter2',
    '/etc/lbd.toml:2: bgp.asn: expected a number, got "hunter2"',
    '/etc/lbd.d/a.toml:2:7: "hunter2" is no number',
  ]) {
    const shown = serviceFailure('start', [line('a', text), ...failure('a')]) ?? '';
    assert.match(shown, /\(removed\)/);
    assert.doesNotMatch(shown, /hunter2/);
  }
});
