import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { httpFailure } from '../../../../src/kube/api-failure.ts';
import { ClusterIps } from '../../../../src/kube/cluster-ips.ts';
import { ApiError } from '../../../../src/kube/io/api-client.ts';
import { ServiceCidrs } from '../../../../src/kube/io/service-cidrs.ts';
import { formatPrefix } from '../../../../src/lib/ip.ts';

const LIST = { items: [{ spec: { cidrs: ['10.96.0.0/12'] } }] };

/** Asks once for each HTTP status. Returns whether lbd has an answer after each, and the ranges at the end. */
async function asked(...statuses: readonly number[]) {
  const clusterIps = new ClusterIps();
  const answered: boolean[] = [];
  const request = async () => {
    const status = statuses[answered.length] ?? assert.fail();
    if (status === 200) return LIST;
    throw new ApiError(httpFailure(status, {}, undefined), 'list', 'servicecidrs');
  };
  const cidrs = new ServiceCidrs({ client: { request }, clusterIps, onChange: () => {} });
  for (const _ of statuses) {
    cidrs.serverRecovered();
    await nextTurn();
    answered.push(cidrs.hasResponded);
  }
  return { answered, ranges: clusterIps.ranges.map(formatPrefix) };
}

test('a transient error does not end the wait for the clusterIP ranges', async () => {
  assert.deepEqual(await asked(429, 503, 200), { answered: [false, false, true], ranges: ['10.96.0.0/12'] });
});

test('a 404 or an access error for ServiceCIDRs ends the wait', async () => {
  for (const status of [401, 403, 404])
    assert.deepEqual(await asked(status), { answered: [true], ranges: [] });
});

test('new Services wait for five errors at most', async () => {
  assert.deepEqual((await asked(500, 500, 500, 500, 500)).answered, [false, false, false, false, true]);
});
