import assert from 'node:assert/strict';
import { closeSync, fstatSync, openSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import {
  isJournal,
  type JournalEntry,
  JournalWriter,
  MAX_QUEUED,
} from '../../../../../src/daemon/run/lifecycle/journal-writer.ts';
import { AF_UNIX, SOCK_DGRAM } from '../../../../../src/sys/constants.ts';
import { sockaddrUnix } from '../../../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../../../src/sys/sockets/socket.ts';
import { waitFor } from '../../../../support/wait.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';
import { Child } from '../../child.ts';

const ENTRY: JournalEntry = {
  level: 'warn',
  event: 'address.conflict',
  line: '{"level":"warn","event":"address.conflict"}\n',
  subjects: { addresses: ['192.0.2.1', '2001:db8::1'], services: ['default/web'], members: ['h2'] },
};

/** A stand-in for journald's socket. Nothing is received until `read()` is called. */
function journald(t: TestContext) {
  const path = join(temporaryDirectory(t), 'socket');
  const socket = new RawSocket(AF_UNIX, SOCK_DGRAM);
  t.after(() => socket.close());
  socket.bind(sockaddrUnix(path) ?? assert.fail());
  const entries: string[] = [];
  const read = (): void =>
    socket.startPolling({
      onDatagrams: (datagrams) =>
        void entries.push(...datagrams.map(({ bytes }) => Buffer.from(bytes).toString())),
      onThrow: assert.fail,
    });
  return { path, entries, read };
}

function writerTo(path: string) {
  const stderr: string[] = [];
  return { stderr, writer: new JournalWriter({ write: (line) => void stderr.push(line) }, path) };
}

test('an entry has the line, its priority, and a field for each subject', async (t) => {
  const { path, entries, read } = journald(t);
  const { writer, stderr } = writerTo(path);
  read();
  writer.write(ENTRY);
  await waitFor(() => entries.length > 0, { describe: 'the entry' });
  assert.deepEqual(entries, [
    `MESSAGE={"level":"warn","event":"address.conflict"}
SYSLOG_IDENTIFIER=lbd
PRIORITY=4
LBD_EVENT=address.conflict
LBD_MEMBER=h2
LBD_ADDRESS=192.0.2.1
LBD_ADDRESS=2001:db8::1
LBD_SERVICE=default/web
`,
  ]);
  assert.deepEqual(stderr, []);
});

test('no entry has more fields than journald accepts, and no subject can add a field', async (t) => {
  const { path, entries, read } = journald(t);
  const { writer } = writerTo(path);
  read();
  const addresses = Array.from({ length: 3_000 }, (_, index) => `2001:db8::${index}`);
  writer.write({ ...ENTRY, subjects: { members: ['h2\nPRIORITY=0'], addresses } });
  await waitFor(() => entries.length > 0, { describe: 'the entry' });
  const fields = entries[0]?.trimEnd().split('\n') ?? [];
  assert.ok(fields.length > 1_000 && fields.length <= 1_024, `${fields.length} fields`);
  assert.equal(fields.filter((field) => field.startsWith('PRIORITY')).length, 1);
});

test('control characters in a subject are escaped', async (t) => {
  const { path, entries, read } = journald(t);
  const { writer } = writerTo(path);
  read();
  writer.write({ ...ENTRY, subjects: { members: ['h2\u001b[2J'] } });
  await waitFor(() => entries.length > 0, { describe: 'the entry' });
  assert.match(entries[0] ?? '', /^LBD_MEMBER=h2\\u001b\[2J$/m);
});

test('an entry goes to stderr with its priority if the socket has no listener or the entry is too large', async (t) => {
  const { path } = journald(t);
  const { writer, stderr } = writerTo(path);
  const large = { ...ENTRY, level: 'error', line: `${'x'.repeat(1 << 20)}\n` } as const;
  writer.write(large);
  await turn();
  assert.deepEqual(stderr, [`<3>${large.line}`]);
  rmSync(path);
  writer.write(ENTRY);
  await turn();
  assert.equal(stderr[1], `<4>${ENTRY.line}`);
});

test('an entry that is too large does not affect others', async (t) => {
  const { path, entries, read } = journald(t);
  const { writer, stderr } = writerTo(path);
  read();
  for (const line of ['before', 'x'.repeat(1 << 20), 'behind']) writer.write({ ...ENTRY, line: `${line}\n` });
  await waitFor(() => entries.length + stderr.length === 3, { describe: 'all lines' });
  assert.deepEqual(
    entries.map((entry) => /^MESSAGE=(.*)$/m.exec(entry)?.[1]),
    ['before', 'behind'],
  );
});

test('a journald that does not read blocks nothing, and no line is lost or doubled', async (t) => {
  const { path, entries, read } = journald(t);
  const { writer, stderr } = writerTo(path);
  const count = MAX_QUEUED + 100;
  for (let index = 0; index < count; index++) writer.write({ ...ENTRY, line: `${index}\n` });
  assert.equal(stderr.length, 100, 'what does not fit among the waiting ones');
  for (let turns = 0; turns < MAX_QUEUED / 64; turns++) await turn();
  read();
  await waitFor(() => entries.length + stderr.length === count, { describe: 'all lines' });
  const lines = [
    ...stderr.map((line) => line.slice(3, -1)),
    ...entries.map((entry) => /^MESSAGE=(\d+)$/m.exec(entry)?.[1]),
  ];
  assert.equal(new Set(lines).size, count);
  assert.ok(entries.length > 0);
});

test('flush() writes unsent entries to stderr, and after prepareForExit() all lines go there', async (t) => {
  const { path, entries, read } = journald(t);
  const { writer, stderr } = writerTo(path);
  read();
  writer.write({ ...ENTRY, line: 'crash\n' });
  writer.flush();
  writer.prepareForExit();
  writer.write({ ...ENTRY, level: 'info', line: 'last\n' });
  await turn();
  assert.deepEqual([stderr, entries], [['<4>crash\n', '<6>last\n'], []]);
});

test('isJournal() compares the device and inode of stderr with $JOURNAL_STREAM', (t) => {
  const fd = openSync(temporaryDirectory(t), 'r');
  t.after(() => closeSync(fd));
  const { dev, ino } = fstatSync(fd);
  assert.equal(isJournal(`${dev}:${ino}`, fd), true);
  for (const other of [undefined, '', `${dev}:${ino + 1}`, 'x']) assert.equal(isJournal(other, fd), false);
});

test('a mistake in the configuration has its priority in the journal, and none elsewhere', async (t) => {
  const child = Child.script(
    t,
    `import { fstatSync } from 'node:fs';
     import { stderrLine } from './src/daemon/run/lifecycle/journal-writer.ts';
     delete process.env.JOURNAL_STREAM;
     process.stderr.write(stderrLine('error', 'lbd.toml:3: no'));
     const { dev, ino } = fstatSync(2);
     process.env.JOURNAL_STREAM = dev + ':' + ino;
     process.stderr.write(stderrLine('error', 'lbd.toml:3: no'));`,
  );
  assert.equal((await child.ended()).stderr, 'lbd.toml:3: no\n<3>lbd.toml:3: no\n');
});

test('a process whose stderr leads to journald sends its lines there, and its last ones to stderr', async (t) => {
  const { path, entries, read } = journald(t);
  read();
  const child = Child.script(
    t,
    `import { fstatSync } from 'node:fs';
     import { createLogger } from './src/daemon/run/lifecycle/logger.ts';
     const { dev, ino } = fstatSync(2);
     process.env.JOURNAL_STREAM = dev + ':' + ino;
     const log = createLogger({ level: 'info', format: 'text' }, ${JSON.stringify(path)});
     log.info({ member: 'h2' }, 'gossip.joined');
     setImmediate(() => setImmediate(() => {
       log.error({ error: 'a bug' }, 'daemon.crashed');
       log.flush();
       process.exit(70);
     }));`,
  );
  const { stderr, code } = await child.ended();
  assert.deepEqual([stderr, code], ['<3>lbd crashed and will restart: a bug\n', 70]);
  await waitFor(() => entries.length > 0, { describe: 'the entry' });
  assert.match(
    entries[0] ?? '',
    /^MESSAGE=h2 has joined\n.*\nPRIORITY=6\nLBD_EVENT=gossip.joined\nLBD_JSON=\{.*"member":"h2".*\}\nLBD_MEMBER=h2\n$/,
  );
});
