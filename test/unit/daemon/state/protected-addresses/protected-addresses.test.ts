import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  machineAt,
  outsideAggregates,
  ProtectedAddresses,
} from '../../../../../src/daemon/state/protected-addresses/protected-addresses.ts';
import { hostPrefixOf, type Prefix, parsePrefix } from '../../../../../src/lib/ip.ts';
import { ip } from '../../../ipam/fixtures.ts';

function prefix(text: string): Prefix {
  const parsed = parsePrefix(text);
  assert(parsed.ok, text);
  return parsed.value;
}

const LIST = new ProtectedAddresses([
  { prefix: hostPrefixOf(ip('192.0.2.7')), why: 'the API server', mayBeService: true },
  { prefix: hostPrefixOf(ip('192.0.2.7')), why: 'a router' },
  { prefix: prefix('10.96.0.0/12'), why: 'the clusterIP range' },
  { prefix: hostPrefixOf(ip('2001:db8::7')), why: 'a name server', mayBeService: true },
]);

test('of() finds the entry that protects an address, exactly or by a range', () => {
  assert.equal(LIST.of(ip('192.0.2.7'))?.why, 'the API server');
  assert.equal(LIST.of(ip('192.0.2.7'), ({ mayBeService }) => mayBeService === true)?.why, 'a router');
  assert.equal(LIST.of(ip('10.100.3.4'))?.why, 'the clusterIP range');
  assert.equal(LIST.of(ip('2001:db8::7'))?.mayBeService, true);
  assert.equal(LIST.of(ip('192.0.2.8')), undefined);
  assert.equal(LIST.of(ip('10.112.0.0')), undefined);
});

test('exactMatchOf() ignores ranges', () => {
  const any = () => false;
  assert.equal(LIST.exactMatchOf(ip('192.0.2.7'), any)?.why, 'the API server');
  assert.equal(LIST.exactMatchOf(ip('10.100.3.4'), any), undefined);
});

test('within() finds a protected address in a prefix, and a range that overlaps it', () => {
  assert.equal(LIST.within(prefix('192.0.2.0/24'))?.why, 'the API server');
  assert.equal(LIST.within(prefix('10.96.7.0/24'))?.why, 'the clusterIP range');
  assert.equal(LIST.within(prefix('10.0.0.0/8'))?.why, 'the clusterIP range');
  assert.equal(LIST.within(prefix('2001:db8::/64'))?.why, 'a name server');
  assert.equal(LIST.within(prefix('192.0.2.8/29')), undefined);
});

test('machineAt() describes the machine at an address, unless it may be a Service', () => {
  assert.equal(machineAt(LIST, ip('192.0.2.7')), '192.0.2.7 is a router');
  assert.equal(machineAt(LIST, ip('2001:db8::7')), undefined, 'a name server may be a Service');
  assert.equal(machineAt(LIST, ip('10.100.3.4')), undefined, 'no machine has a clusterIP');
});

test('outsideAggregates() exempts externalIPs, and addresses that may be a Service and are a VIP', () => {
  const forwarded = {
    prefix: hostPrefixOf(ip('192.0.2.9')),
    why: 'one of the externalIPs of default/a',
    isForwarded: true,
  } as const;
  const kept = outsideAggregates([...LIST.all, forwarded], (address) => address === '192.0.2.7').map(
    ({ why }) => why,
  );
  assert.deepEqual(kept, ['the clusterIP range', 'a router', 'a name server']);
});
