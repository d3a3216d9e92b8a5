import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Prober } from '../../support/clients/prober.ts';
import { Cluster, macOf } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const COUNT = 300;
/**
 * 300 v6 addresses take 51 ms to renew. That is 4 % of a quarter of 5.1 s, which is rounded up to the next multiple of
 * 4 s.
 */
const LIFETIME = '[local]\nlifetime = "4s"';
const GROWN_MS = 8_000;
/** As many addresses as a prober can probe on time. */
const PROBED = 20;

/** `make bench ONLY=network` measures how long these failovers take. */
describe('on a host with many v6 addresses', { skip: SKIP }, () => {
  let cluster: Cluster;
  let first: LabHost;
  let second: LabHost;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, pool: ['fd77::1:0/112'], toml: LIFETIME });
    [first, second] = cluster.hosts as [LabHost, LabHost];
    await cluster.startLbd(first);
  });
  after(() => cluster?.close());

  test('lbd uses a longer lifetime than configured, and the kernel removes the addresses when it ends after lbd was killed', async () => {
    const names = Array.from({ length: COUNT }, (_, at) => `web-${at}`);
    await Promise.all(
      names.map((name) =>
        cluster.lab.api.createService({
          name,
          spec: { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' },
        }),
      ),
    );
    await grown(first);
    assert.ok(Math.max(...(await held(first))) <= GROWN_MS / 1000);

    // A host that joins takes no address.
    await cluster.startLbd(second);
    await cluster.joined();
    assert.equal((await held(second)).length, 0);

    cluster.lbd(first).process.kill('SIGKILL');
    await waitFor(async () => (await held(first)).length === 0, { describe: 'the addresses to expire' });
    await grown(second);
  });

  test('the other host answers only after the kernel has removed the addresses of an lbd that hangs', async () => {
    await cluster.startLbd(first);
    await cluster.joined();
    await grown(second);
    const probed = Array.from(
      { length: PROBED },
      (_, at) => `fd77::1:${(at * (COUNT / PROBED)).toString(16)}`,
    );
    await using prober = await Prober.start(cluster.lab.host('judge'), { addresses: probed, intervalMs: 20 });
    for (const ip of probed) await prober.firstAnswer(ip);
    const stoppedMs = labTimeMs();
    cluster.lbd(second).kill('SIGSTOP');
    // Simulate a slower renewal: the addresses renewed last are still there at the kernel's first check, and its next
    // check is a second later.
    const laterMs = GROWN_MS + 1_000;
    await second.ipBatch(
      Array.from({ length: COUNT / 2 }, (_, at) => {
        const ip = `fd77::1:${(at * 2).toString(16)}`;
        return `address change ${ip}/128 dev eth0 valid_lft ${laterMs / 1_000} preferred_lft 0 nodad`;
      }),
    );
    await waitFor(async () => (await held(first)).length === COUNT, {
      describe: `${COUNT} addresses on ${first.name}`,
    });
    for (const ip of probed) await prober.firstAnswer(ip, { notOf: macOf(second), sinceMs: stoppedMs });
    cluster.lbd(second).kill('SIGCONT');
    for (const ip of probed) assert.equal(prober.duplicates(ip).overlapMs, 0, ip);
  });
});

/** Waits until the host has all addresses, each with more than the configured lifetime left. */
async function grown(host: LabHost): Promise<void> {
  await waitFor(async () => (await held(host)).filter((leftS) => leftS > 4).length === COUNT, {
    describe: `${COUNT} addresses with the grown lifetime on ${host.name}`,
  });
}

/** The remaining lifetime of each lbd address on this host, in seconds. */
async function held(host: LabHost): Promise<readonly number[]> {
  const { stdout } = await host.run(['ip', '-6', '-o', 'address', 'show', 'to', 'fd77::1:0/112']);
  return [...stdout.matchAll(/valid_lft (\d+)sec/g)].map(([, left]) => Number(left));
}
