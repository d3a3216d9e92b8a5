import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { endpointsByFamily } from '../../../../../src/daemon/evidence/forwarding-test/proxied-endpoints.ts';
import { BOTH_FAMILIES } from '../../../../../src/lib/ip.ts';
import { slice } from '../../../features/dead-nodes/cluster-view.ts';
import { endpointsOf, V4, V6 } from './endpoints-of.ts';

const BEFORE = { 'solo-4': ['10.244.1.1'], 'solo-6': ['fd00::1'], 'web-4': ['10.244.1.2'] };

describe('breaksRulesFor()', () => {
  const [HTTP, HTTPS] = [{ port: 80 }, { port: 443 }];
  const OTHER = { ip: '192.0.2.201' };
  const cases = [
    ['a changed port', {}, { ports: [{ port: 8_000 }] }, ['v4', 'v6']],
    ['a changed protocol', {}, { ports: [{ port: 80, protocol: 'UDP' }] }, ['v4', 'v6']],
    ['an added port', {}, { ports: [HTTP, HTTPS] }, ['v4', 'v6']],
    ['a changed VIP', {}, { ingress: [OTHER, { ip: V6 }] }, ['v4']],
    ['an added VIP', { ingress: [{ ip: V4 }] }, {}, ['v6']],
    ['a VIP that loses ipMode Proxy', { ingress: [{ ip: V4, ipMode: 'Proxy' }, { ip: V6 }] }, {}, ['v4']],
    ['a removed port', { ports: [HTTP, HTTPS] }, {}, []],
    ['a removed VIP', {}, { ingress: [{ ip: V4 }] }, []],
    ['reordered ports', { ports: [HTTP, HTTPS] }, { ports: [HTTPS, HTTP] }, []],
    ['a new name and NodePort', {}, { ports: [{ port: 80, name: 'http', nodePort: 30_001 }] }, []],
  ] as const;
  for (const [what, before, after, families] of cases)
    test(`is true in [${families}] after ${what}`, () => {
      const [earlier, now] = [endpointsOf(BEFORE, before), endpointsOf(BEFORE, after)];
      const broken = BOTH_FAMILIES.filter((family) => now[family].breaksRulesFor(earlier[family]));
      assert.deepEqual(broken, families);
    });

  test('is false after a changed port of a Service without pods', () => {
    const now = endpointsOf({ 'web-4': [] }, { ports: [HTTPS] });
    assert.equal(now.v4.breaksRulesFor(endpointsOf(BEFORE).v4), false);
  });
});

test('the digest is that of the last release, whose saved state must still match', () => {
  assert.equal(endpointsOf(BEFORE).v4.digest, 1_828_948_886);
});

test('the digest covers only the first 100 ports of each endpoint', () => {
  const digestWith = (length: number) => {
    const ports = Array.from({ length }, (_, index) => ({ protocol: 'TCP' as const, port: index + 1 }));
    const wide = { ...slice('ftp', { '10.244.1.1': 'n1' }), ports };
    return endpointsByFamily([{ slice: wide, service: undefined, onlyOn: undefined }]).v4.digest;
  };
  assert.equal(digestWith(20_000), digestWith(100));
  assert.notEqual(digestWith(99), digestWith(100));
});

describe('vipsWithoutEndpoints()', () => {
  const cases = [
    ['nothing while all Services have pods', {}, []],
    ['only the VIP of the IP family without pods', { 'solo-6': [] }, [V6]],
    ['nothing if another slice of the Service has a pod', { 'solo-4': [], 'solo-b': ['10.244.1.1'] }, []],
    ['a VIP whose Services have all lost their pods', { 'solo-4': [], 'web-4': [] }, [V4]],
    ['no VIP that is shared with a Service that has a pod', { 'solo-4': [] }, []],
  ] as const;
  for (const [what, change, expected] of cases)
    test(`lists ${what}`, () => {
      const [earlier, now] = [endpointsOf(BEFORE), endpointsOf({ ...BEFORE, ...change })];
      const vips = BOTH_FAMILIES.flatMap((family) => now[family].vipsWithoutEndpoints(earlier[family]));
      assert.deepEqual(vips, expected);
    });

  test('lists each VIP without pods if the earlier endpoints are not known', () => {
    const now = endpointsOf({ ...BEFORE, 'solo-4': [], 'solo-6': [] });
    const vips = BOTH_FAMILIES.flatMap((family) => now[family].vipsWithoutEndpoints(undefined));
    assert.deepEqual(vips, [V6]);
  });
});
