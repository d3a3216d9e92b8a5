import { test } from 'node:test';
import { at } from '../../support/apiserver/json.ts';
import { Cluster } from '../../support/cluster.ts';
import { SKIP } from '../../support/scenario.ts';
import { writeStatus } from '../../support/stand-ins/cloud-controller.ts';

/** In no pool of lbd. */
const ELSEWHERE = '10.77.0.240';

/** `former-addresses.json` as in the fixture `state-f07af1c8`, which also has the VIPs of other controllers. */
function recordOf(uid: unknown): string {
  return JSON.stringify({ format: 1, services: [['default/theirs', uid, ELSEWHERE, { pools: '' }]] });
}

test('after an upgrade, all hosts leave an address alone that their state files record while another machine has it', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3 });
  context.after(() => cluster.close());
  const { hosts, lab } = cluster;
  await lab.host('judge').ipBatch([`addr add ${ELSEWHERE}/32 dev eth0`]);
  await lab.api.createService({ name: 'theirs' });
  await writeStatus(lab.api, 'theirs', ELSEWHERE);
  const uid = at(
    await lab.api.expect('GET', '/api/v1/namespaces/default/services/theirs'),
    'metadata',
    'uid',
  );
  for (const host of hosts) await host.writeFile('/var/lib/lbd/former-addresses.json', recordOf(uid));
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
