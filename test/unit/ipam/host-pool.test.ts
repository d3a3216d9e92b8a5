import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AddressAvailability, HostAddressLookup } from '../../../src/ipam/types.ts';
import { allocationOf, applied, brief, ip, pool, run, service, summary, usable } from './fixtures.ts';

/** A pool with `addresses = ["host"]`: Services share the host's own address. */

const OWN = ip('192.0.2.7');
const HOST = pool('home', [OWN], true, { isOfHost: true });
const port = (number: number) => ({ ports: [{ protocol: 'TCP', port: number }] });

/** The allocator's host has the address, as it says of every address of a host. */
function ofHost(availabilityOf: HostAddressLookup['availabilityOf'] = usable) {
  return {
    hostVips: { isHostVip: (_: unknown, address: string) => address === OWN, availabilityOf },
    hostOf: (address: string) => (address === OWN ? `${OWN} is an address of the host h1` : undefined),
    availabilityOf: (): AddressAvailability => ({ kind: 'blocked', reason: 'a host has it' }),
    protectionOf: (address: string) =>
      address === OWN ? { prefix: { network: OWN, length: 32 }, why: 'the API server' } : undefined,
  };
}

test('Services share the address of the host, unless their ports clash, and keep it', () => {
  const services = [
    service('web'),
    service('api', { createdAt: 1, ...port(81) }),
    service('late', { createdAt: 2 }),
  ];
  const first = run([HOST], services, ofHost());
  assert.deepEqual(summary(first), {
    web: `assign ${OWN}`,
    api: `assign ${OWN}`,
    late: 'refused pool-exhausted',
  });
  const written = applied(services.slice(0, 2), first);
  assert.deepEqual(summary(run([HOST], written, ofHost())), { web: `settled ${OWN}`, api: `settled ${OWN}` });
});

test("a Service that requests the host's IP gets it too", () => {
  const named = service('web', { annotations: { 'lbd.io/addresses': OWN } });
  assert.deepEqual(summary(run([HOST], [named], ofHost())), { web: `assign ${OWN}` });
});

test('a Service waits while lbd finds out whether the host needs its port, and is refused with the reason', () => {
  const judged = (verdict: AddressAvailability, change = {}) =>
    allocationOf(run([HOST], [service('web', change)], { ...ofHost(() => verdict) }), 'web');
  const sharing = { annotations: { 'lbd.io/sharing-key': 'a' } };
  for (const change of [{}, sharing]) {
    assert.equal(brief(judged({ kind: 'unknown' }, change)), `probing ${OWN}`);
    const refused = judged({ kind: 'blocked', reason: 'its port 22 is for SSH' }, change);
    assert.equal(refused.kind === 'refused' && refused.reason, 'its port 22 is for SSH');
  }
});

test("no other pool assigns the host's IP", () => {
  const whole = pool('lan', ['192.0.2.6-192.0.2.8']);
  const services = ['a', 'b', 'c'].map((name, createdAt) => service(name, { createdAt }));
  const free = { ...ofHost(), availabilityOf: usable, protectionOf: () => undefined };
  assert.deepEqual(summary(run([whole, { ...HOST, autoAssign: false }], services, free)), {
    a: 'assign 192.0.2.6',
    b: 'assign 192.0.2.8',
    c: 'refused pool-exhausted',
  });
});

test('a Service keeps its port on the new address of the host, although an older one waits for that port', () => {
  const old = ip('192.0.2.6');
  const web = service('web', { createdAt: 1, status: [old] });
  const result = run([HOST], [service('waiting'), web], {
    ...ofHost(),
    hostVips: { isHostVip: () => true, availabilityOf: usable },
    renumberings: new Map([[web.key, { old: new Set([old]), keepsOld: false }]]),
  });
  assert.deepEqual(summary(result), { web: `assign ${OWN}`, waiting: 'refused pool-exhausted' });
});
