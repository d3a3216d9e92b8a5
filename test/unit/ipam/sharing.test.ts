import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Service } from '../../../src/kube/types.ts';
import { allocationOf, pool, run, type ServiceChange, service, summary } from './fixtures.ts';

const POOLS = [pool('web', ['192.0.2.0/29']), pool('more', ['198.51.100.0/30'])];

function sharing(name: string, key: string, port: number, change: ServiceChange = {}): Service {
  const annotations = { 'lbd.io/sharing-key': key, ...change.annotations };
  return service(name, { createdAt: port, ports: [{ protocol: 'TCP', port }], ...change, annotations });
}

describe('allocate() on shared addresses', () => {
  it('allocate() puts Services of one key with different ports on one address', () => {
    const services = [sharing('a', 'k', 80), sharing('b', 'k', 443), sharing('c', 'other', 8080)];
    assert.deepEqual(summary(run(POOLS, services)), {
      a: 'assign 192.0.2.0',
      b: 'assign 192.0.2.0',
      c: 'assign 192.0.2.1',
    });
  });

  it('allocate() gives a new Service the existing address of its sharing key, even from a later pool', () => {
    const services = [sharing('a', 'k', 80, { status: ['198.51.100.3'] }), sharing('b', 'k', 443)];
    assert.deepEqual(summary(run(POOLS, services)), { a: 'settled 198.51.100.3', b: 'assign 198.51.100.3' });
  });

  it('allocate() gives a Service whose ports clash an address of its own, which the next one joins', () => {
    const services = [
      sharing('a', 'k', 80, { createdAt: 1 }),
      sharing('b', 'k', 80, { createdAt: 2 }),
      sharing('c', 'k', 80, { createdAt: 3, ports: [{ protocol: 'UDP', port: 80 }] }),
    ];
    assert.deepEqual(summary(run(POOLS, services)), {
      a: 'assign 192.0.2.0',
      b: 'assign 192.0.2.1',
      c: 'assign 192.0.2.0',
    });
  });

  it('allocate() shares an explicitly requested address only when both Services have the same key', () => {
    const holder = sharing('holder', 'k', 80, { status: ['192.0.2.3'] });
    const wants = { loadBalancerIp: '192.0.2.3' };
    const table: readonly (readonly [Service, string])[] = [
      [sharing('x', 'k', 443, wants), 'assign 192.0.2.3'],
      [sharing('x', 'l', 443, wants), 'refused address-taken'],
      [service('x', wants), 'refused address-taken'],
      [sharing('x', 'k', 80, wants), 'refused address-conflict'],
      [sharing('x', ' ', 443, wants), 'refused address-taken'],
    ];
    for (const [newcomer, expected] of table) {
      assert.equal(
        summary(run(POOLS, [holder, newcomer]))['x'],
        expected,
        JSON.stringify(newcomer.annotations),
      );
    }
    const unkeyed = service('holder', { status: ['192.0.2.3'] });
    assert.equal(summary(run(POOLS, [unkeyed, sharing('x', 'k', 443, wants)]))['x'], 'refused address-taken');
  });

  it('allocate() names the port and the Service when ports clash', () => {
    const holder = sharing('holder', 'k', 80, { status: ['192.0.2.3'] });
    const refused = allocationOf(
      run(POOLS, [holder, sharing('x', 'k', 80, { loadBalancerIp: '192.0.2.3' })]),
      'x',
    );
    assert(refused.kind === 'refused');
    assert.match(refused.reason, /is shared.*TCP\/80.*default\/holder/);
  });

  it('allocate() keeps Services on one address when their statuses and keys agree', () => {
    const services = [
      sharing('a', 'k', 80, { status: ['192.0.2.3'] }),
      sharing('b', 'k', 443, { status: ['192.0.2.3'] }),
    ];
    assert.deepEqual(summary(run(POOLS, services)), { a: 'settled 192.0.2.3', b: 'settled 192.0.2.3' });
  });

  it('allocate() separates Services when the newer one changes its key or uses a port of the older one', () => {
    const older = sharing('a', 'k', 80, { createdAt: 1, status: ['192.0.2.3'] });
    const changed = [
      sharing('b', 'l', 443, { createdAt: 2, status: ['192.0.2.3'] }),
      sharing('b', 'k', 80, { createdAt: 2, status: ['192.0.2.3'] }),
      service('b', { createdAt: 2, status: ['192.0.2.3'] }),
    ];
    for (const younger of changed) {
      const expected = { a: 'settled 192.0.2.3', b: 'assign 192.0.2.0' };
      assert.deepEqual(summary(run(POOLS, [older, younger])), expected);
      assert.deepEqual(summary(run(POOLS, [younger, older])), expected);
    }
  });

  it('allocate() offers a contested address under the key of the Service that keeps it', () => {
    const services = [
      service('loser', { createdAt: 2, status: ['192.0.2.3'] }),
      sharing('keeper', 'k', 80, { createdAt: 1, status: ['192.0.2.3'] }),
      sharing('new', 'k', 443),
    ];
    assert.equal(summary(run(POOLS, services))['new'], 'assign 192.0.2.3');
  });

  it('allocate() probes a shared address once for all its Services', () => {
    const result = run(POOLS, [sharing('a', 'k', 80), sharing('b', 'k', 443)], {
      availabilityOf: () => ({ kind: 'unknown' }),
    });
    assert.deepEqual(summary(result), { a: 'probing 192.0.2.0', b: 'probing 192.0.2.0' });
    assert.deepEqual(result.probeAhead, [{ ip: '192.0.2.0', urgency: 'now' }]);
  });

  it('allocate() reads the ports of a waiting Service once, not once for each address that it could share', () => {
    let reads = 0;
    const port = (number: number) => ({
      protocol: 'TCP' as const,
      get port() {
        reads += 1;
        return number;
      },
    });
    const services = Array.from({ length: 100 }, (_, index) =>
      sharing(`s${index}`, 'k', index, {
        ports: [port(1_000 + index), port(80)],
        status: index < 32 ? [`10.0.0.${index}`] : [],
      }),
    );
    const result = run([pool('full', ['10.0.0.0/27'])], services);
    assert.equal(result.allocations.filter(({ kind }) => kind === 'refused').length, 68);
    // The 32 that have an address are read once more, for their grants.
    assert.equal(reads, 2 * (100 + 32));
  });

  it('allocate() tries the lowest addresses of a key, also when lower ones come later', () => {
    const low = Array.from({ length: 70 }, (_, index) =>
      sharing(`low${index}`, 'k', 80, {
        createdAt: 100 - index,
        annotations: { 'lbd.io/addresses': `10.0.0.${index},2001:db8::${index + 1}` },
        ipFamilies: ['IPv4', 'IPv6'],
        ipFamilyPolicy: 'RequireDualStack',
      }),
    );
    const joining = Array.from({ length: 3 }, (_, index) =>
      sharing(`new${index}`, 'k', 443, { createdAt: 200 + index }),
    );
    const result = summary(run([pool('dual', ['10.0.0.0/24', '2001:db8::/120'])], [...low, ...joining]));
    assert.deepEqual(
      joining.map(({ name }) => result[name]),
      ['assign 10.0.0.0', 'assign 10.0.0.1', 'assign 10.0.0.2'],
    );
  });

  it('allocate() stays fast when thousands of Services of one key all clash', () => {
    const services = Array.from({ length: 3_000 }, (_, index) =>
      sharing(`s${index}`, 'k', 80, { createdAt: index }),
    );
    const result = run([pool('big', ['10.0.0.0/8'])], services);
    const addresses = result.allocations.flatMap((each) => ('addresses' in each ? each.addresses : []));
    assert.equal(new Set(addresses).size, 3_000);
  });
});
