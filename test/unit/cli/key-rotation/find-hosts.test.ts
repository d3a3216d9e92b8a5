import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findHosts } from '../../../../src/cli/key-rotation/find-hosts.ts';
import type { Member } from '../../../../src/cli/key-rotation/host.ts';
import { sshLogins } from '../../../../src/cli/key-rotation/logins.ts';
import { LbdError } from '../../../../src/lib/errors.ts';
import { member } from './members.ts';

const ALL = [member(1), member(2), member(3)];

function host(self: Member, members = ALL, problem?: string) {
  const check = async () => {
    if (problem !== undefined) throw new LbdError('rotation.host', problem);
  };
  return { self, members, check };
}

/** `network` has the hosts by their ssh destination. `tried` collects the destinations. */
async function find(
  network: Record<string, ReturnType<typeof host>>,
  given: string[] = [],
  tried: string[] = [],
) {
  const hosts = await findHosts([undefined, ...given], async (destination = 'local') => {
    tried.push(destination);
    const found = network[destination];
    if (found === undefined) throw new LbdError('rotation.login', `no route to ${destination}`);
    return found;
  });
  return hosts.map(({ self }) => self.name);
}

test('findHosts() tries a member by name, and then by IP', async () => {
  const tried: string[] = [];
  const network = { local: host(member(1)), h2: host(member(2)), '192.0.2.3': host(member(3)) };
  assert.deepEqual(await find(network, [], tried), ['h1', 'h2', 'h3']);
  assert.deepEqual(tried, ['local', 'h2', 'h3', '192.0.2.3']);
});

test('findHosts() asks an alias which member it is', async () => {
  const network = { local: host(member(1)), h2: host(member(2)), 'ops@lb': host(member(3)) };
  assert.deepEqual(await find(network, ['ops@lb']), ['h1', 'h3', 'h2']);
});

test('findHosts() does not take a host of the same name in another cluster', async () => {
  const network = {
    local: host(member(1)),
    h2: host(member(2, { ip: '198.51.100.2' })),
    h3: host(member(3)),
  };
  await assert.rejects(
    find(network),
    /h2: h2 is h2 at 198\.51\.100\.2; no route to 192\.0\.2\.2; .*USER@HOST$/,
  );
  await assert.rejects(find(network, ['h2']), /h2 is not in the cluster of h1/);
});

test('findHosts() names all hosts that are in the way', async () => {
  const network = { local: host(member(1)), h3: host(member(3), ALL, 'read-only') };
  await assert.rejects(find(network), /h2: no route.*; h3: read-only$/);
});

test('findHosts() logs in nowhere if this host fails its check', async () => {
  const tried: string[] = [];
  await assert.rejects(find({ local: host(member(1), ALL, 'Helm') }, [], tried), { lines: ['h1: Helm'] });
  assert.deepEqual(tried, ['local']);
});

test('findHosts() stops for a member that is down, until one host knows that it is forgotten', async () => {
  const down = ALL.with(2, member(3, { isDown: true }));
  const network = { local: host(member(1), down), h2: host(member(2), down) };
  await assert.rejects(find(network), /h3 is down, according to h1: start its lbd.*"lbctl forget h3"/);
  const forgotten = ALL.with(2, member(3, { isDown: true, isForgotten: true }));
  assert.deepEqual(await find({ ...network, h2: host(member(2), forgotten) }), ['h1', 'h2']);
});

test('findHosts() stops for a member that only another host remembers', async () => {
  const network = {
    local: host(member(1), ALL.slice(0, 2)),
    h2: host(member(2), ALL.with(2, member(3, { isDown: true }))),
  };
  await assert.rejects(find(network), /h3 is down, according to h2/);
});

test('under sudo, ssh runs as the user first, and then as root', () => {
  const users = (isRoot: boolean, env: Record<string, string>) =>
    sshLogins('h2', env, isRoot).map(({ options }) => options.uid);
  const env = { SUDO_UID: '1000', SUDO_GID: '100' };
  assert.deepEqual(users(true, env), [1_000, undefined]);
  assert.deepEqual(users(false, env), [undefined]);
  assert.deepEqual(users(true, {}), [undefined]);
});
