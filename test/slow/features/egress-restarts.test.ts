import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LBD_RULES } from '../../support/apiserver/types.ts';
import { EgressLab } from '../../support/egress-lab.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const COUNT = 10;
const TABLE = 'ip lbd-egress';

describe('egress IPs while a service manager restarts lbd', { skip: SKIP }, () => {
  let lab: EgressLab;
  let ip: string;
  /** The owner of the VIP first. */
  let managers: readonly ServiceManager[];

  before(async () => {
    ServiceManager.build();
    lab = await EgressLab.start({ hosts: 3, toml: '[egress]\nenabled = true\n' });
    const started = await ServiceManager.startAll(lab.cluster);
    const served = await lab.serve('managed');
    ip = served.ip;
    managers = started.toSorted(
      (one, other) => Number(other.host === served.owner) - Number(one.host === served.owner),
    );
    await lab.untilSeenAs(ip);
  });
  after(() => lab?.close());

  test('a kill and a restart of lbd on each host change nothing', async () => {
    const opened = await Promise.all(lab.cluster.hosts.map((host) => lab.connections(host, COUNT)));
    for (const manager of managers)
      for (const how of ['restart', 'kill'] as const) {
        let hasRules = false;
        const keepsAddress = async (): Promise<void> => {
          for (let isLast = false; !isLast; await sleep(50)) {
            isLast = hasRules;
            assert.equal((await lab.seen(manager.host))?.ip, ip, `at a ${how} on ${manager.host.name}`);
          }
        };
        const restarted = manager.restartUntilRules(TABLE, how).finally(() => {
          hasRules = true;
        });
        await Promise.all([restarted, keepsAddress()]);
      }
    for (const each of opened) await each.closeAndAssert();
  });

  test('an lbd without the permission for Pods, as after an upgrade, warns and keeps egress working', async () => {
    const {
      hosts,
      lab: { apiServer },
    } = lab.cluster;
    const manager = managers[1] ?? assert.fail();
    const { host } = manager;
    const connections = await lab.connections(host, COUNT);
    await apiServer.createUser('lbd', {
      rules: LBD_RULES.filter(({ resources }) => !resources.includes('pods')),
    });
    await manager.restartUntilRules(TABLE);
    await waitFor(() => manager.output.includes('egress-unverified'), { describe: 'the warning' });
    await connections.closeAndAssert();
    await lab.setPods('managed', lab.cluster.others(host));
    await lab.untilSeenAs(host.ip, [host]);
    await lab.setPods('managed', hosts);
    await lab.untilSeenAs(ip, [host]);
    await apiServer.createUser('lbd', { rules: LBD_RULES });
  });

  test('a node without lbd: the connections of its pods go on, also when the other lbd restarts', async () => {
    const [owner, left] = managers;
    assert.ok(owner && left);
    await lab.untilSeenAs(ip, [left.host]);
    const connections = await lab.connections(left.host, COUNT);
    await left.stop();
    await lab.untilSeenAs(left.host.ip, [left.host]);
    await owner.restartUntilRules(TABLE);
    await connections.closeAndAssert();
  });

  test('restarts of lbd: without the API server the networks of the cluster stay, and without [egress] no rules do', async () => {
    const { cluster } = lab;
    const manager = managers[2] ?? assert.fail();
    const { host } = manager;
    const nft = async (...argv: readonly string[]) => (await host.run(['nft', ...argv])).stdout;
    const api = cluster.lab.host('api');
    await lab.untilSeenAs(ip, [host]);
    await cluster.lab.segment().disconnect(api);
    await manager.restartUntilRules(TABLE);
    // The pods of all nodes.
    assert.match(await listed(host, 'set ip lbd-egress inside'), /10\.244\.1\.0-10\.244\.3\.255/);
    assert.equal((await lab.seen(host))?.ip, ip);
    await cluster.lab.segment().connect(api);

    await host.writeFile('/etc/lbd.toml', cluster.toml(host).replace('enabled = true', 'enabled = false'));
    await manager.restart();
    await waitFor(async () => !(await nft('list', 'tables')).includes('lbd-egress'), {
      describe: 'no rules',
    });
  });
});
