import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect as connectPlain } from 'node:net';
import { after, before, mock, test } from 'node:test';
import { setTimeout as sleep, setImmediate as turn } from 'node:timers/promises';
import { connect, getCACertificates, setDefaultCACertificates } from 'node:tls';
import { formatCode, newCode, parseCode } from '../../../../src/cli/invite/code.ts';
import { acceptInvitation, type Guest, Invitation } from '../../../../src/cli/invite/exchange.ts';
import { MAX_HANDSHAKES } from '../../../../src/cli/invite/handshakes.ts';
import { LbdError } from '../../../../src/lib/errors.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { startApiServer } from '../../../support/apiserver/server.ts';

const HERE = '127.0.0.1' as Ip;
const code = newCode();
const guests: Guest[] = [];
const failures: string[] = [];
let invitation: Invitation;

before(async () => {
  invitation = await Invitation.open({
    ip: HERE,
    port: 0,
    code,
    ownName: 'first',
    maxGuests: 100,
    validMs: 600_000,
    payloadFor: async ({ name }) => (name === 'long' ? 'x'.repeat(5 << 20) : `for ${name}`),
    onGuest: (guest, hasJoined) => hasJoined && guests.push(guest),
    onFailure: (address, problem) => failures.push(`${address}: ${problem}`),
  });
});
after(async () => {
  // Only the guests that came keep it open.
  mock.timers.enable({ apis: ['setTimeout'] });
  const finished = invitation.finish();
  mock.timers.tick(600_000);
  assert.equal((await finished).joinedCount, guests.length);
  mock.timers.reset();
});

function join(ownName: string, port = invitation.port, known = code): Promise<string> {
  return acceptInvitation({ host: HERE, port, code: known, ownName }, async (text) => text);
}

test('a guest that knows the code gets the payload, and the inviting host learns its name', async () => {
  assert.equal(await join('h2'), 'for h2');
  assert.deepEqual(guests, [{ name: 'h2', address: HERE }]);
});

test('a wrong code closes only that connection', async () => {
  await assert.rejects(join('h3', invitation.port, newCode()), {
    code: 'invite.wrong-code',
    message: `${HERE}:${invitation.port} rejected the code`,
  });
  assert.deepEqual(failures.splice(0), [`${HERE}: wrong code`]);
  assert.equal(await join('h4'), 'for h4');
});

/** An invitation, by default for one host, and what it tells. */
async function inviteOne(validMs: number, maxGuests = 1, handshakeTimeoutMs = 600_000) {
  const told: string[] = [];
  const single = await Invitation.open({
    ip: HERE,
    port: 0,
    code,
    ownName: 'first',
    maxGuests,
    validMs,
    handshakeTimeoutMs,
    payloadFor: async () => 'keys',
    onGuest: ({ name }, hasJoined) => told.push(`${name} joined: ${hasJoined}`),
    onFailure: (_address, problem) => told.push(problem),
  });
  return { single, told, guest: { host: HERE, port: single.port, code, ownName: 'h5' } };
}

test('a guest that got the payload but did not join is reported, and uses up its slot', async () => {
  const { single, told, guest } = await inviteOne(600_000);
  const finished = single.finish();
  const refuse = async () => {
    throw new LbdError('test', 'no room');
  };
  await assert.rejects(acceptInvitation(guest, refuse), { message: 'no room' });
  assert.deepEqual(await finished, { servedCount: 1, joinedCount: 0 });
  assert.deepEqual(told, ['h5 joined: false']);
  await assert.rejects(join('h6', guest.port), /connection refused/);
});

test('a guest with the name of the inviting host or of an earlier guest gets nothing, and uses no slot', async () => {
  const { single, told, guest } = await inviteOne(600_000, 2);
  const finished = single.finish();
  const sameName = (name: string) => ({
    code: 'invite.same-name',
    message: new RegExp(`^another host is already named ${name}; rename this host `),
  });
  await assert.rejects(join('first', guest.port), sameName('first'));
  await acceptInvitation(guest, () => assert.rejects(join('h5', guest.port), sameName('h5')));
  await assert.rejects(join('h5', guest.port), sameName('h5'));
  assert.equal(await join('h6', guest.port), 'keys');
  assert.deepEqual(await finished, { servedCount: 2, joinedCount: 2 });
  assert.deepEqual(told, [
    'another host is already named first',
    'another host is already named h5',
    'h5 joined: true',
    'another host is already named h5',
    'h6 joined: true',
  ]);
});

test('a guest that got the payload but did not join may retry with the same name', async () => {
  const { single, told, guest } = await inviteOne(600_000, 2);
  const finished = single.finish();
  await assert.rejects(acceptInvitation(guest, () => Promise.reject(new LbdError('test', 'no room'))));
  assert.equal(await join('h5', guest.port), 'keys');
  assert.deepEqual(await finished, { servedCount: 2, joinedCount: 1 });
  assert.deepEqual(told, ['h5 joined: false', 'h5 joined: true']);
});

test('a guest that has the payload when the code expires is counted', async () => {
  const { single, told, guest } = await inviteOne(1);
  const { finished } = await acceptInvitation(guest, async () => {
    const finished = single.finish();
    await sleep(2);
    return { finished };
  });
  assert.deepEqual(await finished, { servedCount: 1, joinedCount: 1 });
  assert.deepEqual(told, ['h5 joined: true']);
});

test('a guest that connects in time but sends its request after the code has expired gets nothing', async () => {
  const { single, told, guest } = await inviteOne(1);
  const psk = { psk: Buffer.from(code), identity: 'lbd-invite' };
  const late = connect({ host: HERE, port: guest.port, pskCallback: () => psk });
  // The server sends a session ticket when its side of the handshake is complete, too.
  await once(late, 'session');
  await single.finish();
  late.write('{"host":"h5"}\n');
  assert.deepEqual(await late.toArray(), []);
  assert.deepEqual(told, ['h5 connected after the code expired']);
});

/** A connection that sends nothing. */
async function idle(port: number, localAddress: string = HERE) {
  const socket = connectPlain({ host: HERE, port, localAddress }).on('error', () => {});
  const closed = new Promise((resolve) => socket.resume().on('close', resolve));
  await once(socket, 'connect');
  return { socket, closed };
}

test('idle connections evict only those from their own IP, lock no guest out, and are closed with the invitation', async () => {
  const { single, guest } = await inviteOne(600_000, 2);
  const slow = await idle(guest.port);
  const scans = [];
  for (let count = 0; count < 4 * MAX_HANDSHAKES; count++) scans.push(await idle(guest.port, '127.0.0.2'));
  await Promise.all(scans.slice(0, 3 * MAX_HANDSHAKES).map(({ closed }) => closed));
  assert.equal(await join('h5', guest.port), 'keys');
  assert.equal(slow.socket.closed, false);
  assert.equal(await join('h6', guest.port), 'keys');
  await single.finish();
  await Promise.all([slow, ...scans].map(({ closed }) => closed));
});

test('a connection that does not complete its handshake in time is closed', async () => {
  const { single, guest } = await inviteOne(1, 1, 20);
  await (await idle(guest.port)).closed;
  assert.deepEqual(await single.finish(), { servedCount: 0, joinedCount: 0 });
});

test('an oversized payload is rejected', async () => {
  await assert.rejects(join('long'), /at most 4194304 bytes, got more/);
});

test('a client without the code, or with an older TLS, gets nothing', async () => {
  for (const options of [{}, { maxVersion: 'TLSv1.2' }] as const) {
    const socket = connect({ host: HERE, port: invitation.port, rejectUnauthorized: false, ...options });
    await assert.rejects(once(socket, 'secureConnect'), /alert|handshake/i);
  }
  const plain = connectPlain(invitation.port, HERE);
  plain.end('GET / HTTP/1.0\r\n\r\n');
  plain.resume();
  await once(plain, 'close');
});

test('the keys of a connection come from an ephemeral exchange of TLS 1.3', async () => {
  const socket = connect({
    host: HERE,
    port: invitation.port,
    pskCallback: () => ({ psk: Buffer.from(code), identity: 'lbd-invite' }),
  });
  await once(socket, 'secureConnect');
  assert.equal(socket.getProtocol(), 'TLSv1.3');
  assert.match(JSON.stringify(socket.getEphemeralKeyInfo()), /"name":"\w*(?:25519|P-256)/);
  socket.destroy();
});

test('the code admits a limited number of guests, and the slot of one that got no payload is freed', async (t) => {
  const told: string[] = [];
  const small = await Invitation.open({
    ip: HERE,
    port: 0,
    code,
    ownName: 'first',
    maxGuests: 1,
    validMs: 600_000,
    payloadFor: async ({ name }) => {
      if (name === 'h1') throw new Error('no token');
      if (name === 'h2') await assert.rejects(join('h3', small.port), /see the output of "lbctl invite"/);
      return name;
    },
    onGuest: ({ name }) => told.push(name),
    onFailure: (_address, problem) => told.push(problem),
    timeoutMs: 2_000,
    handshakeTimeoutMs: 2 ** 30,
  });
  const { port } = small;
  t.mock.timers.enable({ apis: ['setTimeout'] });
  // It knows the code and says nothing.
  const psk = { psk: Buffer.from(code), identity: 'lbd-invite' };
  const silent = connect({ host: HERE, port, pskCallback: () => psk });
  silent.resume();
  // The server starts its timer at an unknown moment after the handshake.
  for (; !silent.closed; await turn()) t.mock.timers.tick(2_000);
  const finished = small.finish();
  await assert.rejects(join('h1', port), /was closed early/);
  assert.equal(await join('h2', port), 'h2');
  assert.deepEqual(await finished, { servedCount: 1, joinedCount: 1 });
  assert.deepEqual(told, [
    'no response within 2 s',
    'no token',
    'h3 was rejected: the code is used up',
    'h2',
  ]);
  await assert.rejects(join('h4', port), /connection refused/);
});

test('the code expires on time, however many guests came', async () => {
  const short = await Invitation.open({
    ip: HERE,
    port: 0,
    code,
    ownName: 'first',
    maxGuests: 2,
    validMs: 10,
    payloadFor: async () => '',
    onGuest: () => {},
    onFailure: () => {},
  });
  const { port } = short;
  assert.deepEqual(await short.finish(), { servedCount: 0, joinedCount: 0 });
  await assert.rejects(join('h2', port), /connection refused/);
});

test('a server with a certificate is refused, even one that this machine trusts', async () => {
  const api = await startApiServer();
  const trusted = getCACertificates();
  setDefaultCACertificates([api.caPem]);
  try {
    await assert.rejects(
      join('h2', api.port, code),
      /the server presented a certificate instead of the code/,
    );
  } finally {
    setDefaultCACertificates(trusted);
    await api.close();
  }
});

test('a refused connection is distinguished from a wrong code', async () => {
  await assert.rejects(join('h2', 1, code), {
    code: 'invite.failed',
    message: /connection refused: run "lbctl invite" on that host/,
  });
});

test('a code has 80 random bits, and is parsed leniently', () => {
  assert.match(newCode(), /^[0-9A-HJKMNP-TV-Z]{16}$/);
  assert.notEqual(newCode(), newCode());
  assert.equal(formatCode('7K3M9QXA2B4CD5EF'), '7K3M-9QXA-2B4C-D5EF');
  assert.equal(parseCode(formatCode(code)), code);
  for (const typed of ['7k3m 9qxa 2b4c d5ef', ' 7K3M–9QXA–2B4C–D5EF\n', '7K3M9QXA2B4CD5EF.'])
    assert.equal(parseCode(typed), '7K3M9QXA2B4CD5EF');
  assert.equal(parseCode('OIL0 0000 0000 0000'), '0110000000000000');
  for (const wrong of ['', '7K3M-9QXA-2B4C', '7K3M-9QXA-2B4C-D5EFF', 'UUUU-UUUU-UUUU-UUUU'])
    assert.equal(parseCode(wrong), undefined);
});
