import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, mkdirSync, mkdtempSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { createConnection, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  acquireHostLock,
  type HostLockPaths,
  hostLockHolder,
} from '../../../../../src/daemon/run/lifecycle/host-lock.ts';
import { LbdError } from '../../../../../src/lib/errors.ts';
import { type Logger, SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { NO_NAMESPACES } from '../../../../support/namespaces.ts';
import { Child } from '../../../../unit/daemon/child.ts';

const NOBODY = 65_534;
const needsRoot = process.geteuid?.() !== 0 && 'needs root, to be somebody else';

let places = 0;

/** A lock for this test alone. The real one belongs to the lbd that this machine may run. */
function ownPlace(t: TestContext): HostLockPaths {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-lock-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  places += 1;
  return { file: join(directory, 'state', 'host-lock'), socket: `lbd.test-lock.${process.pid}.${places}` };
}

function holderScript(place: HostLockPaths): string {
  return `import { acquireHostLock } from './src/daemon/run/lifecycle/host-lock.ts';
     import { SILENT_LOGGER } from './src/lib/log/logger.ts';
     const lock = await acquireHostLock(SILENT_LOGGER, ${JSON.stringify(place)});
     process.stdin.on('data', () => lock.release().then(() => process.exit(0)));
     process.stdout.write('holding\\n');`;
}

async function startHolder(t: TestContext, place: HostLockPaths): Promise<Child> {
  const child = Child.script(t, holderScript(place));
  await child.firstLine();
  return child;
}

/**
 * A process of user `uid` that listens on the abstract socket and does not use the lock file. lbd 0.1.0 answers with its pid;
 * an unrelated program says something else, or nothing.
 */
async function startListener(
  t: TestContext,
  place: HostLockPaths,
  uid: number,
  answer = 'process.pid + "\\n"',
): Promise<ChildProcess> {
  const name = JSON.stringify(`\0${place.socket}`);
  const act = `socket.on('error', () => {}); ${answer === '' ? '' : `socket.end(${answer})`}`;
  const script = `require('node:net').createServer((socket) => { ${act} }).listen(${name}, () => console.log(1))`;
  // Another user may be unable to enter the directory of `process.execPath`, as in a clone under /root.
  const child = spawn('/proc/self/exe', ['--eval', script], {
    uid,
    cwd: '/',
    env: {},
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  t.after(() => child.kill());
  await once(child.stdout, 'data');
  return child;
}

function warnings(): { readonly logger: Logger; readonly warned: unknown[] } {
  const warned: unknown[] = [];
  return { warned, logger: { ...SILENT_LOGGER, warn: (fields, event) => void warned.push([event, fields]) } };
}

async function connect(t: TestContext, { socket }: HostLockPaths): Promise<Socket> {
  const client = createConnection({ path: `\0${socket}`, allowHalfOpen: true });
  t.after(() => client.destroy());
  client.on('error', () => {});
  await once(client, 'connect');
  return client;
}

async function takeAndRelease(place: HostLockPaths): Promise<void> {
  const { logger, warned } = warnings();
  await (await acquireHostLock(logger, place)).release();
  assert.deepEqual(warned, []);
}

test('acquireHostLock() refuses a second holder and names the pid of the first, even when that one hangs', async (t) => {
  const place = ownPlace(t);
  const child = await startHolder(t, place);
  const { pid } = child.process;
  assert.equal(await hostLockHolder(place), pid);
  const isRefused = (error: unknown): boolean => {
    assert.ok(error instanceof LbdError);
    assert.equal(error.code, 'host-lock.held');
    assert.equal(
      error.message,
      `another lbd is already running on this host (pid ${pid}); stop it first, because both would manage the same VIPs`,
    );
    assert.deepEqual(error.fields, { pid: String(pid) });
    return true;
  };
  await assert.rejects(acquireHostLock(SILENT_LOGGER, place), isRefused);
  child.process.kill('SIGSTOP');
  await assert.rejects(acquireHostLock(SILENT_LOGGER, place), isRefused);
});

test('the lock is free after its holder releases it', async (t) => {
  const place = ownPlace(t);
  const child = await startHolder(t, place);
  child.process.stdin?.write('release\n');
  assert.equal((await child.ended()).code, 0);
  assert.equal(await hostLockHolder(place), undefined);
  await takeAndRelease(place);
});

test('the lock is free after its holder is killed', async (t) => {
  const place = ownPlace(t);
  const child = await startHolder(t, place);
  child.process.kill('SIGKILL');
  await child.ended();
  await takeAndRelease(place);
});

test('the lock does not keep the event loop alive', async (t) => {
  const script = holderScript(ownPlace(t)).replace(/process\.stdin.*/, '');
  const child = Child.script(t, script);
  const { code, stderr } = await child.ended();
  assert.deepEqual([code, stderr], [0, '']);
});

test('lbd starts when another user has the socket’s name, and a second lbd is still refused', {
  skip: needsRoot,
}, async (t) => {
  const place = ownPlace(t);
  const stranger = await startListener(t, place, NOBODY);
  assert.equal(await hostLockHolder(place), undefined);
  const child = await startHolder(t, place);
  assert.equal(await hostLockHolder(place), child.process.pid);
  await assert.rejects(acquireHostLock(SILENT_LOGGER, place), { code: 'host-lock.held' });
  child.process.kill('SIGKILL');
  await child.ended();
  const { logger, warned } = warnings();
  await (await acquireHostLock(logger, place)).release();
  const holder = { socket: `@${place.socket}`, pid: stranger.pid, uid: NOBODY };
  assert.deepEqual(warned, [['host-lock.name-taken', holder]]);
});

test('lbd starts when a root container has bound the socket’s name but does not reply as lbd does', {
  skip: needsRoot,
}, async (t) => {
  for (const answer of ['', '"hello\\n"', '"1\\n"', '"1".repeat(1e6)']) {
    const place = ownPlace(t);
    await startListener(t, place, 0, answer);
    assert.equal(await hostLockHolder(place), undefined, answer);
    const { logger, warned } = warnings();
    await (await acquireHostLock(logger, place)).release();
    assert.equal(warned.length, 1, answer);
  }
});

test('lbd detects another lbd in a container, which replies with its pid in that container', {
  skip: NO_NAMESPACES,
}, async (t) => {
  const place = ownPlace(t);
  const inside = { ...place, file: join(place.file, '..', 'inside', 'host-lock') };
  const script = ['--input-type=module-typescript', '--eval', holderScript(inside)];
  const container = Child.run(t, 'unshare', '--pid', '--fork', '--kill-child', process.execPath, ...script);
  assert.equal(await container.firstLine(), 'holding');
  assert.ok(Number(await hostLockHolder(place)) > 1);
  await assert.rejects(acquireHostLock(SILENT_LOGGER, place), { code: 'host-lock.held' });
});

test('only root and the owner of the state directory can open the lock file', async (t) => {
  const place = ownPlace(t);
  await takeAndRelease(place);
  assert.equal(statSync(place.file).mode & 0o777, 0o600);
});

test('acquireHostLock() detects an lbd 0.1.0 that runs as root or as the owner of the state directory', {
  skip: needsRoot,
}, async (t) => {
  for (const uid of [0, NOBODY]) {
    const place = ownPlace(t);
    mkdirSync(join(place.file, '..'));
    chownSync(join(place.file, '..'), uid, uid);
    const { pid } = await startListener(t, place, uid);
    assert.equal(await hostLockHolder(place), pid);
    await assert.rejects(acquireHostLock(SILENT_LOGGER, place), {
      code: 'host-lock.held',
      fields: { pid: String(pid) },
    });
  }
});

test('an lbd 0.1.0 that starts later finds the socket’s name in use, and reads the holder’s pid from the socket', async (t) => {
  const place = ownPlace(t);
  const child = await startHolder(t, place);
  const older = createServer().listen(`\0${place.socket}`);
  const [error] = await once(older, 'error');
  assert.equal((error as NodeJS.ErrnoException).code, 'EADDRINUSE');
  const [answer] = await once(await connect(t, place), 'data');
  assert.equal(String(answer), `${child.process.pid}\n`);
});

test('hosts that share a file system but not a network namespace have separate locks', {
  skip: NO_NAMESPACES,
}, async (t) => {
  const place = ownPlace(t);
  await startHolder(t, place);
  const script = ['--input-type=module-typescript', '--eval', holderScript(place)];
  const other = Child.run(t, 'unshare', '--net', process.execPath, ...script);
  assert.equal(await other.firstLine(), 'holding');
});

test('acquireHostLock() uses the socket alone when it cannot use the file', async (t) => {
  const place = ownPlace(t);
  mkdirSync(join(place.file, '..'));
  symlinkSync('/etc/passwd', place.file);
  const child = await startHolder(t, place);
  const { logger, warned } = warnings();
  await assert.rejects(acquireHostLock(logger, place), { fields: { pid: String(child.process.pid) } });
  const error = `${place.file} is not a regular file: remove it`;
  assert.deepEqual(warned, [['host-lock.no-file', { file: place.file, error }]]);
});

test('release() does not wait for a client that never closes its side', async (t) => {
  const place = ownPlace(t);
  const lock = await acquireHostLock(SILENT_LOGGER, place);
  const sockets = await Promise.all([1, 2, 3].map(() => connect(t, place)));
  await Promise.all(sockets.map((socket) => once(socket, 'data')));
  await lock.release();
  await takeAndRelease(place);
});

test('the holder closes every connection when clients connect again and again', async (t) => {
  const place = ownPlace(t);
  const child = await startHolder(t, place);
  for (let round = 0; round < 10; round++) {
    const sockets = await Promise.all(Array.from({ length: 50 }, () => connect(t, place)));
    // A client gets the pid, or nothing beyond the limit. The holder closes its side in both cases.
    await Promise.all(
      sockets.map((socket) => new Promise<void>((resolve) => socket.resume().once('end', () => resolve()))),
    );
  }
  await assert.rejects(acquireHostLock(SILENT_LOGGER, place), { code: 'host-lock.held' });
  child.process.stdin?.write('release\n');
  assert.equal((await child.ended()).code, 0);
});
