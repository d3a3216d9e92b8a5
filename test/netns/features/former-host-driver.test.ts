import assert from 'node:assert/strict';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import {
  FORMER_HOST_TABLE,
  hostMap,
  type MapElement,
  type MapName,
} from '../../../src/features/keep-connections/former-host-table.ts';
import { FormerHostDriver } from '../../../src/features/keep-connections/io/former-host-driver.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { SocketStore } from '../../../src/nft/io/table-socket.ts';
import { encodeRequest } from '../../../src/nft/message.ts';
import { countPerTurn } from '../../support/turns/count-per-turn.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

/** A service manager that keeps the number of the descriptor, not a copy of it. */
const NO_STORE: SocketStore = { descriptor: undefined, keep: () => {}, drop: () => {} };

function manyElements(length: number): readonly MapElement[] {
  return Array.from({ length }, (_, index) => ({
    map: 'last-host',
    ip: `10.0.${1 + (index >> 8)}.${index & 255}` as Ip,
    ifIndex: 2 as IfIndex,
    host: '10.0.0.1' as Ip,
  }));
}

function tables(): string {
  return run('nft', 'list', 'tables');
}

test('the table matches the desired state, is readable by nft, and vanishes with its socket', {
  skip: SKIP,
}, async () => {
  ip('link add eth0 type veth peer name port');
  const ifIndex = indexOf('eth0');
  const element = (last: number): MapElement => ({
    map: 'last-host',
    ip: `10.0.0.${last}` as Ip,
    ifIndex,
    host: '10.0.0.1' as Ip,
  });
  const driver = new FormerHostDriver(NO_STORE);
  assert.equal(await driver.change([], [element(200), element(201)]), undefined);
  assert.equal(await driver.change([element(200)], [element(202)]), undefined);
  assert.equal(tables(), 'table ip lbd \n', 'no table for a family without addresses');
  const listed = run('nft', 'list', 'ruleset');
  const elements = [...listed.matchAll(/\d{10} \. ([\d.]+) counter packets 0 bytes 0 : ([\d.]+)/g)];
  assert.deepEqual(elements.map(([, ...each]) => each.join(' ')).sort(), [
    '10.0.0.201 10.0.0.1',
    '10.0.0.202 10.0.0.1',
  ]);
  assert.match(listed, /ct state new .*tcp flags ! syn goto unknown-connection/);
  assert.match(
    listed,
    /dup to iif \^ 1000000000 \. ip daddr map @last-host device iif drop comment "from a client"/,
  );

  const other = new FormerHostDriver(NO_STORE);
  assert.equal(await other.change([], [element(203)]), 'EPERM', 'the table belongs to the first socket');
  assert.equal((await driver.elements()).length, 2);
  await driver.close();
  assert.equal(tables(), '');
  assert.equal(await other.change([], [element(203)]), undefined, 'a refusal is not for ever');
  await other.remove();
  assert.equal(tables(), '');
});

test('the kernel ends a delay of resets by itself, and lbd can still remove its element', {
  skip: SKIP,
}, async () => {
  const driver = new FormerHostDriver(NO_STORE);
  const delays = (timeoutMs: number) =>
    manyElements(1).map((element): MapElement => ({ ...element, map: 'awaited-host', timeoutMs }));
  assert.equal(await driver.change([], delays(600_000)), undefined);
  assert.equal((await driver.elements()).length, 1);
  assert.equal(await driver.change(delays(600_000), delays(100)), undefined);
  await waitFor(async () => (await driver.elements()).length === 0, { describe: 'the element to expire' });
  assert.equal(await driver.change(delays(100), []), undefined);
  await driver.close();
});

test('an unread netlink reply is not mistaken for the reply to a later request', {
  skip: SKIP,
}, async () => {
  let descriptor = -1;
  const killed = new FormerHostDriver({ ...NO_STORE, keep: (fd) => (descriptor = fd) });
  // The kernel tells so many in several parts.
  const elements = manyElements(2_000);
  assert.equal(await killed.change([], elements), undefined);
  const leaveAnswer = (map: MapName) =>
    writeSync(
      descriptor,
      encodeRequest(FORMER_HOST_TABLE.in('v4').dumpElements(hostMap('v4', map)), 0xffff_fffe),
    );
  const found = async (driver: FormerHostDriver): Promise<number> =>
    (await driver.elements()).filter(({ map }) => map === 'last-host').length;

  leaveAnswer('last-host');
  const next = new FormerHostDriver({ ...NO_STORE, descriptor });
  assert.equal(await found(next), elements.length, 'left by the process before');
  leaveAnswer('host-before');
  assert.equal(await found(next), elements.length, 'left by this process');
  await next.close();
});

test('20,000 elements are written without blocking the event loop', { skip: SKIP }, async () => {
  const driver = new FormerHostDriver(NO_STORE);
  const elements = manyElements(20_000);
  const { total, mostInOneTurn } = await countPerTurn(async (count) => {
    // Only the encoder reads `host`.
    const counting = elements.map(({ host, ...key }) => ({
      ...key,
      get host() {
        count();
        return host;
      },
    }));
    assert.equal(await driver.change([], counting), undefined);
  });
  assert.equal(total, elements.length);
  assert.ok(mostInOneTurn <= 2_000, `${mostInOneTurn} elements in one turn of the event loop`);
  await driver.close();
});
