import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { uptime } from 'node:os';
import { type TestContext, test } from 'node:test';
import { showEvents } from '../../../../src/cli/commands/events.ts';
import { journalEvents } from '../../../../src/cli/journal-events.ts';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { EventLines } from '../../../../src/cli/render/render-events.ts';
import type { EventsDocument } from '../../../../src/daemon/types.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { waitFor } from '../../../support/wait.ts';
import { listen, temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';
import { prints, writePrograms } from '../support-bundle/support/fake-host.ts';

type Event = EventsDocument['events'][number];

const HELD: Event = {
  id: 1,
  agoMs: 60_000,
  severity: 'info',
  event: 'address.held',
  text: '192.0.2.1 is announced',
};
const DIED: Event = { id: 2, agoMs: 1_000, severity: 'warning', event: 'gossip.died', text: 'h2 is dead' };

/** A terminal on a host with this program in the place of journalctl. */
function ioWith(context: TestContext, journalctl = 'exit 0') {
  return testIo({ env: { PATH: writePrograms(temporaryDirectory(context), { journalctl }) } });
}

/** A journalctl that prints these entries in the order that it is asked for. They are given oldest first. */
function journalOf(lines: readonly string[]): string {
  const [oldestFirst, newestFirst] = [lines, lines.toReversed()].map((each) => prints(each.join('\n')));
  return `case "$*" in *--reverse*)\n${newestFirst}\n;; *)\n${oldestFirst}\n;; esac`;
}

/** A stand-in for lbd. Its events can change, and it records the requests. */
async function daemonWith(context: TestContext, events: readonly Event[]) {
  const state = { start: 'first', events, asked: [] as string[], reachesMs: 3_600_000 };
  const socket = await listen(context, (request, response) => {
    const url = new URL(request.url ?? '', 'http://lbd');
    state.asked.push(`${url.pathname}${url.search}`);
    const after = Number(url.searchParams.get('after'));
    const document: EventsDocument = {
      version: 1,
      host: 'h1',
      start: state.start,
      next: state.events.at(-1)?.id ?? 0,
      forgotten: 0,
      reachesMs: state.reachesMs,
      events: state.events.filter(({ id }) => id > after),
    };
    response.end(JSON.stringify(document));
  });
  return Object.assign(state, { socket });
}

test('lbctl events prints a line for each event: the time, a severity mark and the message', async (t) => {
  const { socket, asked } = await daemonWith(t, [HELD, DIED]);
  const io = ioWith(t);
  assert.equal(await lbctl(['-s', socket, 'events', 'default/web'], io), 0);
  const lines = io
    .stdout()
    .split('\n')
    .filter((line) => !/^\d{4}-/.test(line));
  assert.match(lines[0] ?? '', /^\d\d:\d\d:\d\d\.\d\d {11}192\.0\.2\.1 is announced$/);
  assert.match(lines[1] ?? '', /^\d\d:\d\d:\d\d\.\d\d {2}WARNING {2}h2 is dead$/);
  assert.deepEqual(asked, ['/v1/events?after=0&subject=default%2Fweb']);
});

test('lbctl events --since omits older events, and rejects an invalid duration', async (t) => {
  const { socket } = await daemonWith(t, [HELD, DIED]);
  const io = ioWith(t);
  assert.equal(await lbctl(['-s', socket, 'events', '--since', '30s'], io), 0);
  assert.ok(!io.stdout().includes('192.0.2.1') && io.stdout().includes('h2 is dead'));
  assert.equal(await lbctl(['-s', socket, 'events', '--since', 'yesterday'], io), 1);
  assert.match(io.stderr(), /--since yesterday: expected a duration/);
});

test('lbctl events --json prints one document with the time of each event', async (t) => {
  const { socket } = await daemonWith(t, [DIED]);
  const io = ioWith(t);
  assert.equal(await lbctl(['-s', socket, 'events', '--json'], io), 0);
  const { events, ...rest } = JSON.parse(io.stdout());
  assert.deepEqual(rest, { version: 1, host: 'h1', start: 'first' });
  const [{ time, ...event }] = events;
  assert.deepEqual(event, { severity: 'warning', event: 'gossip.died', text: 'h2 is dead' });
  assert.ok(Math.abs(Date.now() - 1_000 - Date.parse(time)) < 60_000);
});

test('lbctl events --follow keeps printing new events, also after a restart of lbd', async (t) => {
  const daemon = await daemonWith(t, [HELD]);
  const io = ioWith(t);
  const stop = new AbortController();
  const ended = showEvents(daemon.socket, undefined, { json: true, follow: true }, io, stop.signal);
  const texts = () =>
    io
      .stdout()
      .split('\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line).text);
  await waitFor(() => texts().length === 1, { describe: 'the first event' });
  daemon.events = [HELD, DIED];
  await waitFor(() => texts().length === 2, { describe: 'the new event' });
  Object.assign(daemon, { start: 'second', events: [{ ...HELD, text: 'anew' }] });
  await waitFor(() => texts().length === 3, { describe: 'the event after the restart' });
  stop.abort();
  await ended;
  assert.deepEqual(texts(), ['192.0.2.1 is announced', 'h2 is dead', 'anew']);
});

test('a date line precedes events of another day, and control characters are escaped', () => {
  const now = new Date(2026, 2, 2, 0, 0, 1).getTime();
  const lines = new EventLines(plainPaint, now);
  const event = { severity: 'error', event: 'x', text: 'red \u001b[31m' } as const;
  assert.equal(
    lines.render([
      { ...event, atMs: now - 1_010 },
      { ...event, atMs: now },
    ]),
    '2026-03-01\n23:59:59.99  ERROR    red \\u{1b}[31m\n2026-03-02\n00:00:01.00  ERROR    red \\u{1b}[31m\n',
  );
});

const HOUR_MS = 3_600_000;

/** What the journal has of lbd's events `agoMs` ago. */
function entry(agoMs: number, message: object | string, fields: object = {}): string {
  const atMs = Date.now() - agoMs;
  const text =
    typeof message === 'string'
      ? message
      : JSON.stringify({ time: new Date(atMs).toISOString(), ...message });
  return JSON.stringify({
    __REALTIME_TIMESTAMP: String(atMs * 1_000),
    PRIORITY: '6',
    ...fields,
    MESSAGE: text,
  });
}

function journal(): readonly string[] {
  return [
    entry(5 * HOUR_MS, {
      level: 'info',
      ip: '192.0.2.7',
      services: ['default/web'],
      how: 'taken',
      event: 'address.held',
    }),
    entry(4 * HOUR_MS, { level: 'warn', member: 'h2', event: 'gossip.died' }),
    entry(
      4 * HOUR_MS,
      {
        level: 'info',
        from: 'h2',
        to: 'h3',
        count: 2,
        addresses: ['192.0.2.6'],
        more: 1,
        event: 'gossip.moved',
      },
      { LBD_EVENT: 'gossip.moved', LBD_ADDRESS: ['192.0.2.6', '192.0.2.7'], LBD_MEMBER: ['h2', 'h3'] },
    ),
    entry(3 * HOUR_MS, 'h4 has joined', { LBD_EVENT: 'gossip.joined', LBD_MEMBER: 'h4' }),
    entry(2 * HOUR_MS, 'lbd: /etc/lbd.toml:3: a mistake', { PRIORITY: '3' }),
    // lbd remembers it as well.
    entry(HOUR_MS, { level: 'info', ip: '192.0.2.1', how: 'adopted', event: 'address.held' }),
  ];
}

const ADOPTED: Event = {
  ...HELD,
  agoMs: HOUR_MS,
  text: '192.0.2.1 is announced (kept from before a restart)',
  addresses: ['192.0.2.1'],
};

test("lbctl events extends the daemon's in-memory events with the journal, in the same format", async (t) => {
  const { socket } = await daemonWith(t, [ADOPTED, DIED]);
  const io = ioWith(t, journalOf(journal()));
  assert.equal(await lbctl(['-s', socket, 'events'], io), 0);
  assert.deepEqual(
    io
      .stdout()
      .trimEnd()
      .split('\n')
      .filter((line) => !/^\d{4}-/.test(line))
      .map((line) => line.slice('03:12:07.41  '.length).trimStart()),
    [
      '192.0.2.7 is announced (added)',
      'WARNING  h2 is considered dead: its lbd does not respond',
      '192.0.2.6 and 1 more moved from h2 to h3',
      'h4 has joined',
      'ERROR    lbd: /etc/lbd.toml:3: a mistake',
      '192.0.2.1 is announced (kept from before a restart)',
      'WARNING  h2 is dead',
    ],
  );
});

test('journal lines that differ only in their VIP are merged into one event', async (t) => {
  const { socket } = await daemonWith(t, []);
  const lines = [1, 2, 3].map((index) =>
    entry(2 * HOUR_MS, { level: 'info', ip: `192.0.2.${index}`, how: 'taken', event: 'address.held' }),
  );
  const io = ioWith(t, journalOf(lines));
  assert.equal(await lbctl(['-s', socket, 'events'], io), 0);
  assert.match(io.stdout(), /^[\d:.]+ +192\.0\.2\.1 is announced \(added\); the same for 2 other VIPs$/m);
  assert.equal(await lbctl(['-s', socket, 'events', '192.0.2.3'], io), 0);
  assert.match(io.stdout(), /^[\d:.]+ +192\.0\.2\.3 is announced \(added\)$/m);
});

test('journal events of a Service are found by its name and by its former VIPs', async (t) => {
  const { socket } = await daemonWith(t, []);
  const io = ioWith(t, journalOf(journal()));
  assert.equal(await lbctl(['-s', socket, 'events', 'default/web', '--json'], io), 0);
  assert.deepEqual(
    JSON.parse(io.stdout()).events.map(({ event }: Event) => event),
    ['address.held', 'gossip.moved'],
  );
});

test('a sentence in the journal has the time of its event, which may be earlier than that of the entry', async (t) => {
  const { socket } = await daemonWith(t, []);
  const moved = {
    level: 'info',
    addresses: ['192.0.2.6'],
    from: 'h2',
    to: 'h3',
    agoMs: 1_500,
    event: 'gossip.moved',
  };
  const lines = [
    entry(2 * HOUR_MS + 1_000, 'h2 is back', { LBD_EVENT: 'gossip.returned' }),
    entry(2 * HOUR_MS, '192.0.2.6 moved from h2 to h3', {
      LBD_EVENT: moved.event,
      LBD_JSON: JSON.stringify(moved),
    }),
  ];
  const io = ioWith(t, journalOf(lines));
  assert.equal(await lbctl(['-s', socket, 'events'], io), 0);
  assert.match(io.stdout(), /192\.0\.2\.6 moved from h2 to h3\n(?:[\d-]+\n)?.* h2 is back\n$/);
});

test('a sentence that lbd wrote to stderr while it stopped is found by its VIP, Service and host', async (t) => {
  const { socket } = await daemonWith(t, []);
  const held = { LBD_EVENT: 'address.held', LBD_ADDRESS: '192.0.2.1', LBD_SERVICE: 'shop/web' };
  const announced = '192.0.2.1 is announced (added)';
  const handedOver = 'this host handed 192.0.2.1 over to h2 in 3 ms';
  const moved = '192.0.2.10, 2001:db8:: moved from h3 to h20: h3 was drained';
  const lines = [entry(3 * HOUR_MS, announced, held), entry(2 * HOUR_MS, handedOver), entry(HOUR_MS, moved)];
  for (const [subject, expected] of [
    [['192.0.2.1'], [announced, handedOver]],
    [['shop/web'], [announced, handedOver]],
    [
      ['-n', 'shop'],
      [announced, handedOver],
    ],
    [['h2'], [handedOver]],
    [['h20'], [moved]],
    [['2001:db8::'], [moved]],
  ] as const) {
    const io = ioWith(t, journalOf(lines));
    assert.equal(await lbctl(['-s', socket, 'events', ...subject, '--json'], io), 0);
    const texts = JSON.parse(io.stdout()).events.map(({ text }: Event) => text);
    assert.deepEqual(texts, expected, subject.join(' '));
  }
});

test('journal events of a VIP are found in any spelling of the IP', async (t) => {
  const { socket } = await daemonWith(t, []);
  const held = entry(HOUR_MS * 2, { level: 'info', ip: '2001:db8::a', how: 'taken', event: 'address.held' });
  const io = ioWith(t, prints(held));
  assert.equal(await lbctl(['-s', socket, 'events', '2001:DB8:0::000A'], io), 0);
  assert.match(io.stdout(), / 2001:db8::a is announced \(added\)$/m);
});

test("lbctl events reads the journal only for the time before the daemon's oldest event", async (t) => {
  const daemon = await daemonWith(t, [DIED]);
  const { socket } = daemon;
  const io = ioWith(t, 'echo "$@" >&2; exit 1');
  daemon.reachesMs = 25 * HOUR_MS;
  assert.equal(await lbctl(['-s', daemon.socket, 'events'], io), 0);
  assert.match(io.stdout(), /h2 is dead\n$/, 'the last day is enough');
  daemon.reachesMs = HOUR_MS;
  daemon.events = Array.from({ length: 200 }, (_, index) => ({ ...DIED, id: index + 1 }));
  assert.equal(await lbctl(['-s', daemon.socket, 'events'], io), 0);
  assert.match(
    io.stdout(),
    /h2 is dead \(\d+ more times in 0s\)\nto see what happened before [\d-]+ [\d:]+, add --since 24h\n$/,
    'and so are many events',
  );
  assert.equal(await lbctl(['-s', socket, 'events', '--since=50m'], io), 0);
  assert.match(io.stdout(), /h2 is dead.*\n$/);
  assert.equal(await lbctl(['-s', socket, 'events', '--since=2h'], io), 0);
  assert.match(io.stdout(), /\nfor events before [\d-]+ [\d:]+, run as root: journalctl -u lbd\n$/);
});

test('events of the journal are in the right order even if the clock was set since', async (t) => {
  const { socket } = await daemonWith(t, []);
  const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim().replaceAll('-', '');
  const nowUs = Number(process.hrtime.bigint() / 1_000n);
  if (Math.abs(uptime() * 1_000 - nowUs / 1_000) > 900) return t.skip('this host was suspended');
  // The clock was five hours behind when lbd logged these. The second one is in its memory.
  const lines = [2 * HOUR_MS, HOUR_MS / 2].map((agoMs, index) =>
    entry(
      agoMs + 5 * HOUR_MS,
      { level: 'info', member: `h${index}`, event: 'gossip.joined' },
      { _BOOT_ID: bootId, __MONOTONIC_TIMESTAMP: String(nowUs - agoMs * 1_000) },
    ),
  );
  const io = ioWith(t, journalOf(lines));
  assert.equal(await lbctl(['-s', socket, 'events', '--json'], io), 0);
  const [event, another] = JSON.parse(io.stdout()).events;
  assert.equal(another, undefined);
  assert.equal(event.text, 'h0 has joined');
  assert.ok(Math.abs(Date.now() - 2 * HOUR_MS - Date.parse(event.time)) < 60_000, event.time);
});

test('lbctl events says when the journal has more than it read', async (t) => {
  const { socket } = await daemonWith(t, [DIED]);
  const lines = Array.from({ length: 1_000 }, (_, index) =>
    entry(3 * HOUR_MS - index, { level: 'info', member: `h${index}`, event: 'gossip.joined' }),
  );
  const io = ioWith(t, journalOf(lines));
  assert.equal(await lbctl(['-s', socket, 'events'], io), 0);
  assert.match(io.stdout(), /h2 is dead\nto see what happened before [\d-]+ [\d:]+, add --since 24h\n$/);
  const whole = ioWith(t, journalOf(lines.slice(1)));
  assert.equal(await lbctl(['-s', socket, 'events'], whole), 0);
  assert.match(whole.stdout(), /h2 is dead\n$/);
});

test('lbctl events reads the newest entries of a full journal with systemd before 254', async (t) => {
  const { socket } = await daemonWith(t, []);
  const lines = Array.from({ length: 1_200 }, (_, index) => entry(3 * HOUR_MS - index, `entry ${index}`));
  // That journalctl starts at --since, or at --until with --reverse, and stops after --lines.
  const io = ioWith(t, `(${journalOf(lines)}) | /usr/bin/head -n 1000`);
  assert.equal(await lbctl(['-s', socket, 'events', '--json'], io), 0);
  assert.equal(JSON.parse(io.stdout()).events.at(-1).text, 'entry 1199');
});

test('lbctl events says so when it could not read all of the journal', async (t) => {
  const { socket } = await daemonWith(t, [DIED]);
  const first = entry(3 * HOUR_MS, { level: 'info', member: 'h3', event: 'gossip.joined' });
  const io = ioWith(t, `${prints(first)}\n/usr/bin/head -c 70000000 /dev/zero`);
  assert.equal(await lbctl(['-s', socket, 'events'], io), 0);
  assert.match(
    io.stdout(),
    /h3 has joined\n(?:[\d-]+\n)?.*h2 is dead\nevents are missing before .*: reading the journal was stopped at \d+ bytes; run journalctl -u lbd\n$/,
  );
});

test('lbctl events says so when nothing happened, and since when', async (t) => {
  const { socket } = await daemonWith(t, []);
  const io = ioWith(t);
  assert.equal(await lbctl(['-s', socket, 'events', 'default/wbe', '--since=10m'], io), 0);
  assert.match(
    io.stdout(),
    /^no events about default\/wbe since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d \(searched lbd's memory\)\n$/,
  );
});

test('lbctl events shows the journal when lbd is not running, and says so', async (t) => {
  const nowhere = `${temporaryDirectory(t)}/lbd.sock`;
  const io = ioWith(t, journalOf(journal()));
  assert.equal(await lbctl(['-s', nowhere, 'events', '--since=150m'], io), 0);
  assert.match(
    io.stdout(),
    /a mistake\n(?:[\d-]+\n)?.*192\.0\.2\.1 is announced \(kept from before a restart\)\n$/,
  );
  assert.match(io.stderr(), /^lbctl: no socket .*: lbd is not running here/);
  const none = ioWith(t, 'echo "No journal files were opened due to insufficient permissions." >&2; exit 1');
  assert.equal(await lbctl(['-s', nowhere, 'events'], none), 1);
  assert.equal(none.stdout(), '');
});

/** journalctl of systemd 252 on a host without journal files: it complains only when the output is not JSON. */
const NO_FILES = 'case "$*" in *--output=json*) ;; *) echo "No journal files were found." >&2 ;; esac';

test('lbctl events says that older events are unknown when the host has no journal files', async (t) => {
  const { socket } = await daemonWith(t, []);
  const io = ioWith(t, NO_FILES);
  assert.equal(await lbctl(['-s', socket, 'events', '--since=1d', 'node9'], io), 0);
  assert.match(
    io.stdout(),
    /^no events about node9 since (.*) \(searched lbd's memory\)\nfor events before \1, run as root: journalctl -u lbd\n$/,
  );
});

test('lbctl events fails when lbd is not running and the host has no journal files', async (t) => {
  const io = ioWith(t, NO_FILES);
  assert.equal(await lbctl(['-s', `${temporaryDirectory(t)}/lbd.sock`, 'events'], io), 1);
  assert.equal(io.stdout(), '');
  assert.match(io.stderr(), /lbd is not running here/);
});

test('lbctl events trusts a journal that has files but no events of lbd', async (t) => {
  const { socket } = await daemonWith(t, []);
  const io = ioWith(
    t,
    'case "$*" in *--header*) echo "File path: /run/log/journal/1/system.journal" ;; esac',
  );
  assert.equal(await lbctl(['-s', socket, 'events', '--since=1d'], io), 0);
  assert.match(io.stdout(), /^no events since [\d-]+ [\d:]+ \(searched lbd's memory and the journal\)\n$/);
});

test('reading events from the journal does not block other commands', async (context) => {
  const io = { ...ioWith(context), isConcurrent: true };
  let hasTurned = false;
  setImmediate(() => {
    hasTurned = true;
  });
  await journalEvents({ fromMs: 0, untilMs: Date.now(), maxEntries: 10 }, io);
  assert.ok(hasTurned);
});
