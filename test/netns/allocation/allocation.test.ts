import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { eachOnce, pairLab, startPair } from '../../support/allocator-pair.ts';
import { serviceOf } from '../../support/api-faults.ts';
import type { Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** Which host allocates when several run lbd. */

const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases';

describe('allocation with two hosts', { skip: SKIP }, () => {
  let lab: Lab;

  before(async () => {
    lab = await pairLab();
  });
  after(() => lab?.close());

  async function leaseHolder(): Promise<string | undefined> {
    const { body } = await lab.api.expect('GET', `${LEASES}/lbd-allocator`);
    return (body['spec'] as { readonly holderIdentity?: string }).holderIdentity;
  }

  test('one of two hosts allocates, and the other takes over at once when the first stops', async () => {
    const { api } = lab;
    const [holder, other] = await startPair(lab, { gossips: true });
    assert.equal(await leaseHolder(), holder.host.name);
    await api.createService({ name: 'first' });
    await api.waitForAddresses('first');
    await holder.waitForLog('service.allocated', { service: 'default/first' });
    const seen = await other.waitForStatus((status) => serviceOf(status, 'first')?.addresses.length === 1, {
      describe: 'the same address on the other host',
    });
    assert.deepEqual(serviceOf(seen, 'first')?.addresses, addressesOf(await api.getService('first')));
    assert.ok(!other.logs.some(({ event }) => event === 'service.allocated'));
    assert.match((await other.lbctl(['status'])).stdout, new RegExp(`allocator +${holder.host.name}\n`));

    await holder.stop('SIGTERM');
    assert.notEqual(
      await leaseHolder(),
      holder.host.name,
      'the Lease is released, so nobody waits for it to expire',
    );
    await api.createService({ name: 'second' });
    await other.waitForLog('service.allocated', { service: 'default/second' });
    await other.stop();
  });

  test('no address is allocated twice or changed when the allocator stops during a burst', async () => {
    const [holder, other] = await startPair(lab, { gossips: true });
    const names = Array.from({ length: 150 }, (_, index) => `burst-${index}`);
    const create = (some: readonly string[]) =>
      Promise.all(some.map((name) => lab.api.createService({ name })));
    const created = create(names.slice(0, -20));
    await waitFor(() => holder.logs.filter(({ event }) => event === 'service.allocated').length > 20, {
      describe: 'the burst to be under way',
    });
    await holder.stop('SIGTERM');
    // One plan may have covered all the others.
    await Promise.all([created, create(names.slice(-20))]);
    await eachOnce(lab, names);
    await other.waitForLog('service.allocated', { service: `default/${names.at(-1)}` });
  });
});
