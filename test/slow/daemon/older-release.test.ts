import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { NO_RELEASED, OLDER_RELEASES, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { writeStatus } from '../../support/stand-ins/cloud-controller.ts';
import { waitFor } from '../../support/wait.ts';

/** In no pool of lbd. */
const ELSEWHERE = '10.77.0.240';

const binary = () => releasedBinary(OLDER_RELEASES.f07af1c8);

test('after an upgrade, all hosts leave an address alone that lbd 0.1.0 recorded while another machine has it', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3 });
  context.after(() => cluster.close());
  const { hosts, lab } = cluster;
  await lab.host('judge').ipBatch([`addr add ${ELSEWHERE}/32 dev eth0`]);
  await lab.api.createService({ name: 'theirs' });
  await writeStatus(lab.api, 'theirs', ELSEWHERE);
  const old = await Promise.all(hosts.map((host) => cluster.startLbd(host, { binary: binary() })));
  await cluster.joined();
  const isFound = async () =>
    (await Promise.all(old.map((lbd) => lbd.status()))).some(
      ({ addresses }) => addresses[0]?.state === 'conflict',
    );
  await waitFor(isFound, { describe: 'the conflict on the owner' });
  for (const host of hosts) {
    await waitFor(
      async () => (await host.readFile('/var/lib/lbd/former-addresses.json')).includes('theirs'),
      {
        describe: `the record on ${host.name}`,
      },
    );
  }
  await Promise.all(old.map((lbd) => lbd.stop()));
  await cluster.startAll();
  await cluster.serve({ name: 'ours' });
  for (const host of hosts) {
    await cluster
      .lbd(host)
      .waitForStatus(({ services }) => services.map(({ name }) => name).join() === 'default/ours', {
        describe: `only lbd's Service on ${host.name}`,
      });
  }
});
