import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { failureText, httpFailure, otherFailure } from '../../../src/kube/api-failure.ts';
import { backoffMs } from '../../../src/kube/backoff.ts';
import { classifyPatchFailure, isConditionsOnly, statusPatch } from '../../../src/kube/status-patch.ts';
import type { Service, ServiceChange } from '../../../src/kube/types.ts';
import { compareResourceVersions, isNotNewer } from '../../../src/kube/watch/resource-version.ts';
import { parseIp } from '../../../src/lib/ip.ts';
import { fc } from '../fast-check.ts';

describe('failureText()', () => {
  it('names the verb, the resource, the response and the remedy', () => {
    const said =
      'services is forbidden: User "lbd" cannot list resource "services" in API group "" at the cluster scope';
    const forbidden = httpFailure(403, { message: said, reason: 'Forbidden' }, undefined);
    assert.equal(
      failureText(forbidden, 'list', 'services'),
      `cannot list services: 403 ${said} (normal for a few seconds while the API server starts; if it persists, grant verb list on services)`,
    );
    assert.match(
      failureText(httpFailure(401, {}, undefined), 'watch', 'nodes'),
      /cannot watch nodes: 401 .*credentials/,
    );
    assert.equal(
      failureText(otherFailure('network', 'connect ECONNREFUSED 192.0.2.1:6443'), 'get', 'leases'),
      'cannot get leases: connect ECONNREFUSED 192.0.2.1:6443',
    );
  });
});

it('failureText() advises to grant a verb only when one is missing', () => {
  for (const message of [
    'events.events.k8s.io "web.1" is forbidden: unable to create new content in namespace shop because it is being terminated',
    "services \"web\" is forbidden: ValidatingAdmissionPolicy 'names' with binding 'all' denied request: no",
    'admission webhook "policy.example.com" denied the request: no addresses on Sundays',
  ]) {
    const text = failureText(
      httpFailure(403, { message, reason: 'Forbidden' }, undefined),
      'create',
      'events',
    );
    assert.equal(text, `cannot create events: 403 ${message}`);
  }
});

describe('httpFailure()', () => {
  it('redacts secrets that the response echoes', () => {
    const repeated = 'Bearer abcdefgh';
    const { reason, message } = httpFailure(500, { reason: repeated, message: repeated }, undefined);
    assert.deepEqual([reason, message], ['Bearer (removed)', 'Bearer (removed)']);
  });

  it('takes Retry-After from the header or the Status, within limits', () => {
    assert.equal(httpFailure(429, {}, '3').retryAfterMs, 3_000);
    assert.equal(httpFailure(429, { details: { retryAfterSeconds: 2 } }, undefined).retryAfterMs, 2_000);
    assert.equal(httpFailure(429, {}, '999999').retryAfterMs, 120_000);
    assert.equal(httpFailure(429, {}, 'Fri, 31 Dec 1999 23:59:59 GMT').retryAfterMs, undefined);
    assert.equal(httpFailure(500, 'x'.repeat(1e6), undefined).message.length, 256);
  });
});

describe('backoffMs()', () => {
  it('grows from 0.2 s to 30 s, half of it random', async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 1_000 }),
        fc.double({ min: 0, max: 0.999, noNaN: true }),
        (failures, at) => {
          const whole = Math.min(30_000, 200 * 2 ** (failures - 1));
          const ms = backoffMs(failures, () => at);
          assert.ok(ms >= whole / 2 && ms <= whole);
        },
      ),
    );
  });
});

describe('compareResourceVersions()', () => {
  it('orders decimal numbers of any length and nothing else', async () => {
    await fc.assert(
      fc.property(
        fc.bigInt({ min: 1n, max: 2n ** 80n }),
        fc.bigInt({ min: 1n, max: 2n ** 80n }),
        (left, right) => {
          const order = compareResourceVersions(String(left), String(right)) ?? Number.NaN;
          assert.equal(Math.sign(order), left < right ? -1 : left > right ? 1 : 0);
        },
      ),
    );
    for (const text of ['', 'abc', '01', '1.5', '-1', '0']) {
      assert.equal(compareResourceVersions(text, '5'), undefined);
      assert.equal(isNotNewer(text, '5'), false);
    }
  });
});

describe('statusPatch()', () => {
  const service = { uid: 'u', resourceVersion: '9' } as Service;
  const AT = '2026-01-02T03:04:05Z';

  it('sends uid and resourceVersion as preconditions, and removes the list when there is no address', () => {
    const ip = parseIp('192.0.2.1');
    assert.ok(ip !== undefined);
    assert.deepEqual(statusPatch(service, { ips: [ip] }, true, AT), {
      metadata: { uid: 'u', resourceVersion: '9' },
      status: { loadBalancer: { ingress: [{ ip, ipMode: 'VIP' }] } },
    });
    assert.deepEqual(statusPatch(service, { ips: [] }, true, AT), {
      metadata: { uid: 'u', resourceVersion: '9' },
      status: { loadBalancer: { ingress: null } },
    });
  });
});

describe('isConditionsOnly()', () => {
  it('is false for a new grant, for which another Service may wait', () => {
    const [before, after] = [80, 81].map((port) => {
      const message = `The Service has 192.0.2.1 [ports TCP/${port}]`;
      return {
        conditions: { 'lbd.io/Allocated': { status: 'True', reason: 'Allocated', message } },
      } as Service;
    });
    assert.equal(isConditionsOnly({ before, after }), false);
  });

  it('is true only when lbd’s conditions and nothing else changed', () => {
    const before = { uid: 'u', resourceVersion: '9', type: 'LoadBalancer' } as Service;
    const conditions = { 'lbd.io/Allocated': { status: 'True', reason: 'Allocated', message: '' } } as const;
    const after = { ...before, resourceVersion: '10', conditions };
    assert.equal(isConditionsOnly({ before, after }), true);
    const refused = {
      ...after,
      conditions: { 'lbd.io/Allocated': { ...conditions['lbd.io/Allocated'], status: 'False' } },
    };
    assert.equal(
      isConditionsOnly({ before, after: refused } as ServiceChange),
      false,
      'hosts let go of its former address',
    );
    assert.equal(isConditionsOnly({ before, after: { ...after, type: 'ClusterIP' } }), false);
    assert.equal(isConditionsOnly({ before, after: { ...before, resourceVersion: '10' } }), false);
    assert.equal(isConditionsOnly({ before: undefined, after }), false);
  });
});

describe('classifyPatchFailure()', () => {
  it('distinguishes a conflict, a missing Service, an unknown ipMode and other errors', () => {
    assert.equal(classifyPatchFailure(httpFailure(409, {}, undefined)), 'stale');
    assert.equal(classifyPatchFailure(httpFailure(404, {}, undefined)), 'gone');
    assert.equal(
      classifyPatchFailure(httpFailure(422, { message: 'unknown field "…ingress[0].ipMode"' }, undefined)),
      'retry-without-mode',
    );
    assert.equal(
      classifyPatchFailure(httpFailure(422, { message: 'ip: Invalid value' }, undefined)),
      'failed',
    );
    assert.equal(classifyPatchFailure(otherFailure('network', 'x')), 'failed');
  });
});
