import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Child } from '../../child.ts';

const LOGGER = "import { createLogger } from './src/daemon/run/lifecycle/logger.ts';\n";

type Line = Readonly<Record<string, unknown>>;

function lines(text: string): readonly Line[] {
  return text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line));
}

test('createLogger() writes one JSON line on stderr for each event, with its level, time and fields', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'json' });
     log.info({ ip: '192.0.2.1', services: ['a/b'], text: 'two\\nlines' }, 'address.held');
     log.warn({}, 'address.conflict');
     log.error({ error: 'no' }, 'daemon.crashed');`,
  );
  const { stderr, stdout } = await child.ended();
  assert.equal(stdout, '');
  const [info, warn, error] = lines(stderr);
  assert.equal(lines(stderr).length, 3);
  const { time, ...rest } = info ?? {};
  assert.deepEqual(rest, {
    level: 'info',
    ip: '192.0.2.1',
    services: ['a/b'],
    text: 'two\nlines',
    event: 'address.held',
  });
  assert.match(String(time), /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$/);
  assert.deepEqual([warn?.['level'], warn?.['event']], ['warn', 'address.conflict']);
  assert.deepEqual([error?.['level'], error?.['error']], ['error', 'no']);
});

test('control characters in a line are escaped for terminals and journalctl, and still parse to the original text', async (t) => {
  const text = 'ü \u001b[31m \u007f \u009b31m \u202e \u2028';
  const child = Child.script(
    t,
    `${LOGGER}
     createLogger({ level: 'info', format: 'json' }).warn({ error: ${JSON.stringify(text)} }, 'kube.event.lost');`,
  );
  const { stderr } = await child.ended();
  assert.match(stderr, /^[ -~ü]+\n$/);
  assert.equal(lines(stderr)[0]?.['error'], text);
});

test('the memory has every event, whatever the level is', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'error', format: 'json' });
     log.debug({ from: '192.0.2.9', failure: 'closed' }, 'gossip.connection.failed');
     log.info({ member: 'h2' }, 'gossip.joined');
     process.stdout.write(log.memory.document('h1', 0).events.map(({ text }) => text).join('; ') + '\\n');`,
  );
  const { stderr, stdout } = await child.ended();
  assert.equal(stderr, '');
  assert.equal(stdout, 'a gossip connection from 192.0.2.9 closed early: closed; h2 has joined\n');
});

test('a new level takes effect at once, both ways', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'json' });
     const all = (round) => { for (const level of ['debug', 'info', 'warn', 'error']) log[level]({ round }, level); };
     all(1);
     log.configure({ level: 'error', format: 'json' });
     all(2);
     log.configure({ level: 'trace', format: 'json' });
     all(3);`,
  );
  const { stderr } = await child.ended();
  assert.deepEqual(
    lines(stderr).map((line) => `${line['round']} ${line['event']}`),
    ['1 info', '1 warn', '1 error', '2 error', '3 debug', '3 info', '3 warn', '3 error'],
  );
});

test('the logger writes fields that JSON cannot represent, and does not throw', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'json' });
     const round = {}; round.self = round;
     log.info({ big: 2n ** 64n, round, error: new Error('x'), none: undefined }, 'odd');
     log.flush();`,
  );
  const { stderr, code } = await child.ended();
  assert.equal(code, 0);
  assert.equal(lines(stderr)[0]?.['event'], 'odd');
});

test('a process that exits right after flush() has written everything', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'json' });
     for (let n = 0; n < 2000; n++) log.info({ n }, 'event');
     log.flush();
     process.exit(3);`,
  );
  const { stderr, code } = await child.ended();
  assert.equal(code, 3);
  assert.equal(lines(stderr).length, 2_000);
});

test('flush() keeps the order of the lines while the threads that write files are busy', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const { pbkdf2 } = await import('node:crypto');
     for (let n = 0; n < 4; n++) pbkdf2('', '', 200_000, 32, 'sha256', () => {});
     const log = createLogger({ level: 'info', format: 'json' });
     log.info({}, 'first');
     log.info({}, 'second');
     log.flush();`,
  );
  const events = lines((await child.ended()).stderr).map(({ event }) => event);
  assert.deepEqual(events, ['first', 'second']);
});

test('lbd continues when the reader of stderr has closed the pipe', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'json' });
     process.stdout.write('ready\\n');
     process.stdin.once('data', async () => {
       for (let n = 0; n < 100; n++) {
         log.info({ n }, 'event');
         await new Promise((resolve) => setImmediate(resolve));
       }
       log.flush();
       process.exit(0);
     });`,
  );
  await child.firstLine();
  child.process.stderr?.destroy();
  child.process.stdin?.write('go\n');
  assert.equal((await child.ended()).code, 0);
});

test('a reader of stderr that stops reading blocks nothing and costs a bounded amount of memory', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     import { setFlagsFromString } from 'node:v8';
     import { runInNewContext } from 'node:vm';
     setFlagsFromString('--expose-gc');
     const gc = runInNewContext('gc');
     // Without what V8 has not collected yet, which depends on the machine.
     const used = () => {
       gc();
       const { heapUsed, external } = process.memoryUsage();
       return heapUsed + external;
     };
     const log = createLogger({ level: 'info', format: 'json' });
     const text = 'x'.repeat(1000);
     const before = used();
     for (let n = 0; n < 50_000; n++) {
       log.info({ text }, 'event');
       if (n % 500 === 0) await new Promise((resolve) => setImmediate(resolve));
     }
     process.stdout.write(\`\${Math.round((used() - before) / 1e6)}\\n\`, () => process.exit(0));`,
  );
  child.process.stderr?.pause();
  const grownMb = Number(await child.firstLine());
  // 50 MB of lines were logged; 1 MB of them may wait.
  assert.ok(grownMb < 10, `${grownMb} MB more`);
});

test('the logger summarises a repeated warning, and names a pause as the possible cause of a timeout', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'json' });
     log.warn({ forMs: 800, by: 'h2' }, 'gossip.paused');
     log.warn({ segment: 'before' }, 'gossip.isolated');
     for (let n = 0; n < 4000; n++) log.warn({ forMs: 2800 }, 'gossip.paused');
     log.warn({ segment: 'after' }, 'gossip.isolated');
     log.warn({ key: 'a' }, 'sysctl.drift');
     log.flush();
     process.stdout.write(String(log.memory.document('h1', 0).events.length));`,
  );
  const { stderr, stdout } = await child.ended();
  assert.deepEqual(
    lines(stderr).map(({ event, repeats, pausedMs }) => [event, repeats, pausedMs !== undefined]),
    [
      ['gossip.paused', undefined, false],
      ['gossip.isolated', undefined, false],
      ...Array.from({ length: 5 }, () => ['gossip.paused', undefined, false]),
      ['gossip.isolated', undefined, true],
      ['sysctl.drift', undefined, false],
      ['gossip.paused', 3_995, false],
    ],
  );
  assert.equal(stdout, '10');
});

test('the logger summarises brief suspicions, and writes the last one in front of a failover', async (t) => {
  const child = Child.script(
    t,
    `${LOGGER}
     const log = createLogger({ level: 'info', format: 'text' });
     for (let n = 0; n < 100; n++) {
       log.warn({ member: 'h2' }, 'gossip.suspected');
       log.info({ member: 'h2' }, 'gossip.refuted');
     }
     log.warn({ member: 'h2' }, 'gossip.suspected');
     log.warn({ member: 'h2' }, 'gossip.died');
     for (let n = 0; n < 3; n++) log.warn({ forMs: 200 }, 'gossip.paused');
     log.flush();`,
  );
  const written = (await child.ended()).stderr
    .replaceAll(/ in \d+ s/g, '')
    .trimEnd()
    .split('\n');
  assert.deepEqual(written.slice(0, 2), ['h2 is not responding', 'h2 is responding again']);
  assert.ok(
    written.includes('earlier (99 more times): h2 is not responding') && written.length < 12,
    written.join('\n'),
  );
  assert.equal(written.at(-4), 'h2 is not responding');
  assert.match(written.at(-3) ?? '', /^h2 is considered dead/);
  assert.equal(written.at(-1), 'earlier (2 more times): this host was paused for 200 ms');
});
