import assert from 'node:assert/strict';
import { chmodSync } from 'node:fs';
import { dirname } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  CHANGE_MARK_MS,
  LineChanges,
  maskDurations,
  watchStatus,
} from '../../../../src/cli/commands/watch-status.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import type { Problem, StatusDocument } from '../../../../src/daemon/types.ts';
import { waitFor } from '../../../support/wait.ts';
import { listen } from '../support/fake-daemon.ts';
import { FakeTerminal } from '../support/fake-terminal.ts';
import { statusDocument } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';

const NOBODY = 65_534;

const DEAD: Problem = { severity: 'warning', text: 'edge-2 is dead' };

/** A stand-in for lbd with another status at each question, as times pass. It answers nothing while `isUnreachable`. */
async function changingDaemon(context: TestContext) {
  const state = { fields: {} as Partial<StatusDocument>, isAway: false, asked: 0 };
  const socket = await listen(context, (request, response) => {
    state.asked += 1;
    if (state.isAway) return void request.socket.destroy();
    const { host } = statusDocument();
    const times = { host: { ...host, uptimeMs: state.asked * 1_000 } };
    response.end(JSON.stringify(statusDocument({ ...times, ...state.fields })));
  });
  /** Resolves when two more questions were asked, so that the answer to the first of them was shown. */
  const next = async () => {
    const before = state.asked;
    await waitFor(() => state.asked >= before + 2, { describe: 'two more questions' });
  };
  return Object.assign(state, { socket, next });
}

/** Watches until the test ends. */
function watch(context: TestContext, socket: string, io: Parameters<typeof watchStatus>[2], json = false) {
  const stop = new AbortController();
  const ended = watchStatus(socket, { json, all: false, intervalMs: 5 }, io, stop.signal);
  context.after(async () => {
    stop.abort();
    await ended;
  });
}

test('lbctl status --watch draws in place on a terminal, and marks what changed', async (t) => {
  const daemon = await changingDaemon(t);
  const terminal = new FakeTerminal({ columns: 60, rows: 20 });
  terminal.write('$ lbctl status --watch\n');
  const io = {
    ...testIo({ colour: true }),
    out: (text: string) => terminal.write(text),
    terminal: () => terminal.size,
  };
  watch(t, daemon.socket, io);
  await daemon.next();
  const [typed, first, ...rest] = terminal.lines();
  assert.deepEqual([typed, first], ['$ lbctl status --watch', '  edge-1: ok, no Services']);
  assert.ok(
    rest.every((line) => !line.startsWith('*')),
    'passing time is no change',
  );
  daemon.fields = { problems: [DEAD] };
  await daemon.next();
  const changed = terminal.lines().filter((line) => line.startsWith('* '));
  assert.deepEqual(changed, ['* edge-1: 1 warning', '* WARNING  edge-2 is dead']);
  assert.equal(terminal.lines()[0], '$ lbctl status --watch', 'what was there before stays');
  terminal.size = { columns: 30, rows: 6 };
  await daemon.next();
  assert.equal(terminal.lines().length, 6);
  assert.match(terminal.lines()[0] ?? '', /edge-1: 1 warning/);
});

test('lbctl status --watch shows since when lbd has not responded, and continues after its restart', async (t) => {
  const daemon = await changingDaemon(t);
  const terminal = new FakeTerminal({ columns: 200, rows: 30 });
  const io = { ...testIo(), out: (text: string) => terminal.write(text), terminal: () => terminal.size };
  watch(t, daemon.socket, io);
  await daemon.next();
  daemon.isAway = true;
  await daemon.next();
  const shown = terminal.lines().join('\n');
  assert.match(shown, /^ {2}no response since \d\d:\d\d:\d\d, for \d+s: cannot query lbd on /);
  assert.match(shown, /Last known status, from \d\d:\d\d:\d\d:\n\n {2}edge-1: ok/);
  daemon.isAway = false;
  await daemon.next();
  assert.equal(terminal.lines()[0], '  edge-1: ok, no Services');
});

test('lbctl status --watch prints a status only when something changed, where there is no terminal', async (t) => {
  const daemon = await changingDaemon(t);
  const io = testIo();
  watch(t, daemon.socket, io);
  await daemon.next();
  await daemon.next();
  daemon.isAway = true;
  await daemon.next();
  daemon.isAway = false;
  daemon.fields = { problems: [DEAD] };
  await daemon.next();
  const parts = io.stdout().split(/^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\n/m);
  assert.equal(parts.length, 4, io.stdout());
  assert.match(parts[1] ?? '', /^edge-1: ok, no Services\n/);
  assert.match(parts[2] ?? '', /^no response since /);
  assert.match(parts[3] ?? '', /^edge-1: 1 warning\n/);
});

test('lbctl status --watch --json prints one document a line', async (t) => {
  const daemon = await changingDaemon(t);
  const io = { ...testIo(), terminal: () => ({ columns: 80, rows: 24 }) };
  watch(t, daemon.socket, io, true);
  await daemon.next();
  daemon.isAway = true;
  await daemon.next();
  daemon.isAway = false;
  daemon.fields = { problems: [DEAD] };
  await daemon.next();
  const documents = io
    .stdout()
    .trimEnd()
    .split('\n')
    .map((line): StatusDocument => JSON.parse(line));
  assert.deepEqual(
    documents.map(({ problems }) => problems),
    [[], [DEAD]],
  );
  assert.match(io.stderr(), /^lbctl: no response since [^\n]*\n$/);
});

test('lbctl status --watch polls less often when lbd responds slowly', async (t) => {
  const asked: number[] = [];
  const answered: number[] = [];
  const socket = await listen(t, (_, response) => {
    asked.push(performance.now());
    setTimeout(() => {
      answered.push(performance.now());
      response.end(JSON.stringify(statusDocument()));
    }, 50);
  });
  watch(t, socket, testIo());
  await waitFor(() => asked.length >= 2, { describe: 'another question' });
  const [first = 0, second = 0] = asked;
  const [end = 0] = answered;
  // A timer may be a millisecond early.
  assert.ok(second - end >= 4 * (end - first) - 2, `asked again ${second - end} ms after the answer`);
});

test('lbctl status --watch accepts only an interval within its limits', async () => {
  for (const wrong of ['0.4', '3601', '-1', 'soon', '']) {
    const io = testIo();
    assert.equal(await lbctl(['status', `--watch=${wrong}`], io), 2, wrong);
    assert.match(io.stderr(), /Expected seconds from 0\.5 to 3600/);
  }
});

test('lbctl status --watch exits when permission is denied', async (t) => {
  const { socket } = await changingDaemon(t);
  // Only root and the owner can look into the directory of the socket.
  const user = process.geteuid?.() ?? 0;
  if (user === 0) process.seteuid?.(NOBODY);
  else chmodSync(dirname(socket), 0);
  try {
    await assert.rejects(
      watchStatus(socket, { json: false, all: false, intervalMs: 5 }, testIo()),
      /permission denied on/,
    );
  } finally {
    if (user === 0) process.seteuid?.(user);
    else chmodSync(dirname(socket), 0o700);
  }
});

test('maskDurations() masks durations, and keeps IPs and other numbers', () => {
  for (const [text, expected] of [
    ['up 3d4h, heard 12m5s ago', 'up ~, heard ~ ago'],
    ['after 3.0 s, for 150ms, in 10 min', 'after ~, for ~, in ~'],
    ['a      b', 'a  b'],
    ['2001:db8::1d and 02:0d:00 of 10 hosts, v1.2', '2001:db8::1d and 02:0d:00 of 10 hosts, v1.2'],
  ] as const)
    assert.equal(maskDurations(text), expected);
});

test('LineChanges marks a new line for ten seconds', () => {
  const changes = new LineChanges();
  const marked = (lines: readonly string[], nowMs: number) => {
    changes.update(lines, nowMs);
    return lines.filter((line) => changes.isRecentlyChanged(line, nowMs));
  };
  assert.deepEqual(marked(['a', 'b 1s'], 0), []);
  assert.deepEqual(marked(['c', 'b 2s', ''], 1), ['c']);
  assert.deepEqual(marked(['b 3s', 'c'], CHANGE_MARK_MS), ['c']);
  assert.deepEqual(marked(['b 3s', 'c'], CHANGE_MARK_MS + 1), []);
});
