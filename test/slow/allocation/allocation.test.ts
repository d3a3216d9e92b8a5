import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { eachOnce, pairLab, pool, startPair } from '../../support/allocator-pair.ts';
import { createLab } from '../../support/lab/lab.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';
import { waitFor } from '../../support/wait.ts';

/** Allocation of many Services, and after the Lease has expired. */
describe('allocation', { skip: SKIP }, () => {
  test('serves 1,000 Services that exist before lbd starts', { skip: NO_FAULTS }, async () => {
    await using lab = await createLab({
      segments: { lan: { v4: '10.64.0.0/16' } },
      hosts: { api: {}, h1: {} },
    });
    await lab.startApiServer();
    const names = Array.from({ length: 1_000 }, (_, index) => `many-${index}`);
    await lab.apiServer.load(names.map((name) => storedService(name)));
    const lbd = await lab.startLbd('h1', { binary: BINARY, toml: pool('10.64.8.0/22') });
    await lbd.waitForStatus(
      ({ addresses, services }) =>
        services.every(({ state }) => state === 'announced') &&
        addresses.filter(({ state }) => state === 'held').length === names.length,
      { describe: '1,000 addresses', everyMs: 500 },
    );
    await eachOnce(lab, names);
    const { stdout } = await lab.host('h1').run(['ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0']);
    assert.equal(stdout.match(/ 10\.64\.(8|9|10|11)\.\d+ peer /g)?.length, names.length);
    // Beside other tests, the API server may answer late while it gets 1,000 statuses.
    await lbd.waitForStatus(({ problems }) => problems.length === 0, { describe: 'no problem' });

    for (const name of names) {
      await lab.api.waitForService(name, ({ status: said }) =>
        said?.conditions?.some(({ type, status: value }) => type === 'lbd.io/Announced' && value === 'True'),
      );
    }
    // Restart lbd with everything in place: it must write no status and remove no address from the NIC.
    const { requests } = await lab.apiServer.stats();
    await lbd.stop('SIGTERM');
    const again = await lab.startLbd('h1', { binary: BINARY, toml: pool('10.64.8.0/22') });
    await again.waitForStatus(
      ({ addresses, kubernetes }) =>
        kubernetes.allocator.self &&
        addresses.filter(({ state }) => state === 'held').length === names.length,
      { describe: '1,000 addresses again', everyMs: 500 },
    );
    const later = await lab.apiServer.stats();
    assert.equal(
      later.requests['patch services/status']?.count,
      requests['patch services/status']?.count,
      'no status is written again',
    );
  });

  test('no address is allocated twice when the allocator was paused and resumes', async () => {
    await using lab = await pairLab();
    const { api } = lab;
    const [holder, other] = await startPair(lab, { gossips: false });
    const names = Array.from({ length: 60 }, (_, index) => `burst-${index}`);
    const [early, late] = [names.slice(0, 40), names.slice(40)];
    const created = Promise.all(early.map((name) => api.createService({ name })));
    await waitFor(() => holder.logs.filter(({ event }) => event === 'service.allocated').length > 5, {
      describe: 'the burst to be under way',
    });
    holder.kill('SIGSTOP');
    await created;
    await other.waitForStatus(({ kubernetes }) => kubernetes.allocator.self, {
      describe: 'the other host to allocate',
    });
    const more = Promise.all(late.map((name) => api.createService({ name })));
    holder.kill('SIGCONT');
    await more;
    await eachOnce(lab, names);
    await holder.waitForStatus(
      ({ kubernetes }) => kubernetes.allocator.holder === other.host.name && !kubernetes.allocator.self,
      { describe: 'the sleeper to see who allocates' },
    );
  });
});
