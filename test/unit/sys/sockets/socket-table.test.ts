import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Ip } from '../../../../src/lib/ip.ts';
import {
  decodeSockets,
  encodeSocketDestroy,
  encodeSocketQuery,
} from '../../../../src/sys/sockets/socket-table.ts';
import { fromHex, hex } from '../../bgp/support.ts';

const V4 = `02010000 c001 00b3 0a4d0a0c${'00'.repeat(12)} 0a4d0a01${'00'.repeat(12)}
  00000000 0100000000000000 00000000 00000000 00000000 70000000 02000000`;
const V6 = `0a010000 00b3 c001 fd770000000000000000000000000001 fd770000000000000000000000000002
  05000000 0100000000000000 00000000 00000000 00000000 00000000 03000000`;
const header = (type: string, bytes: number) => `${bytes.toString(16)}000000 ${type} 0200 00000000 00000000`;

test('decodeSockets() reads addresses, ports and users, up to the end', () => {
  const rows = [
    {
      local: { ip: '10.77.10.12', port: 49_153 },
      remote: { ip: '10.77.10.1', port: 179 },
      ifIndex: 0,
      uid: 112,
      inode: 2,
      isEstablished: true,
    },
    {
      local: { ip: 'fd77::1', port: 179 },
      remote: { ip: 'fd77::2', port: 49_153 },
      ifIndex: 5,
      uid: 0,
      inode: 3,
      isEstablished: true,
    },
  ];
  const sockets = `${header('1400', 88)} ${V4} ${header('1400', 88)} ${V6}`;
  const read = (text: string) => decodeSockets(fromHex(text)).map(({ key: _key, ...row }) => row);
  assert.deepEqual(read(sockets), rows);
  assert.deepEqual(read(`${sockets} ${header('0300', 20)} 00000000`), rows);
  const error = `${header('0200', 36)} feffffff ${'00'.repeat(16)}`;
  assert.deepEqual(decodeSockets(fromHex(error)), []);
  assert.deepEqual(decodeSockets(fromHex(sockets).subarray(0, 60)), []);
});

test('encodeSocketQuery() has the kernel pick sockets by remote address or local port', () => {
  const request = `14000103${'00'.repeat(8)}`;
  assert.equal(
    hex(encodeSocketQuery({ protocol: 'tcp', remote: ['10.77.10.1' as Ip], family: 'v4' })),
    `5c000000${request}0206000002000000${'00'.repeat(48)}1400010008101400022000 00ffffffff0a4d0a01`.replaceAll(
      ' ',
      '',
    ),
  );
  assert.equal(
    hex(encodeSocketQuery({ protocol: 'udp', family: 'v6', port: 3784 })),
    `48000000${request}0a110000ffffffff0ec8${'00'.repeat(46)}`,
  );
  // TCP_LISTEN
  assert.equal(
    hex(encodeSocketQuery({ protocol: 'tcp', family: 'v4', port: 'any' })),
    `48000000${request}0206000000040000${'00'.repeat(48)}`,
  );
});

test('encodeSocketDestroy() names the socket as the kernel did', () => {
  const [row] = decodeSockets(fromHex(`${header('1400', 88)} ${V4}`));
  assert.ok(row);
  const id = V4.replaceAll(/\s/g, '').slice(8, 8 + 2 * 48);
  assert.equal(hex(encodeSocketDestroy(row)), `4800000015000500${'00'.repeat(8)}02060000ffffffff${id}`);
});

test('encodeSocketQuery() finds connections on a local IPv4 address, including those of IPv6 sockets', () => {
  const query = { protocol: 'tcp', local: ['10.77.10.12' as Ip], family: 'v6' } as const;
  const request = hex(encodeSocketQuery(query));
  assert.ok(request.startsWith(`5c00000014000103${'00'.repeat(8)}0a06000002000000`), request);
  assert.ok(request.endsWith('0710140002200000ffffffff0a4d0a0c'), request);
});
