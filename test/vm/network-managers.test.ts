import assert from 'node:assert/strict';
import { loadavg } from 'node:os';
import { after, before, describe, type TestContext, test } from 'node:test';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { waitFor } from '../support/wait.ts';
import type { Machine } from './support/machine.ts';
import {
  AddressLog,
  manageByIfupdown,
  manageByNetworkd,
  manageByNetworkManager,
  networkdIsDone,
  networkManagerIsDone,
  RECONFIGURE,
  startDhcpServer,
  useStaticAddress,
} from './support/network-manager.ts';
import { SKIP } from './support/requirements.ts';
import { Session } from './support/session.ts';
import { holds, VIP } from './support/story.ts';

/** Effects of network managers on an address that lbd holds, one manager after the other on one machine. */
describe('an address that lbd holds on a NIC with a network manager', { skip: SKIP }, () => {
  let session: Session;
  let machine: Machine;
  let log: AddressLog;

  before(async () => {
    session = await Session.start();
    machine = session.machine;
    await startDhcpServer(session.lab);
    log = await AddressLog.start(machine);
  });
  after(() => session?.close());

  /** Runs an action of a manager, and checks that the address is answered afterwards. Resolves with the time of each repair. */
  async function seen(t: TestContext, what: string, act: () => Promise<unknown>): Promise<readonly number[]> {
    await session.mark();
    await log.mark();
    await act();
    await holds(machine, VIP);
    const answer = await session.prober.firstAnswer(VIP, { sinceMs: labTimeMs() });
    assert.equal(answer.mac, machine.mac);
    assert.deepEqual(session.prober.duplicates(VIP), { probes: 0, overlapMs: 0 });
    const repairs = await waitFor(
      async () => {
        const found = await log.repairsMs();
        return found.every(Number.isFinite) && found;
      },
      { describe: `${VIP} to be restored after each removal`, timeoutMs: 180_000, everyMs: 1_000 },
    );
    const came = repairs.length === 0 ? 'kept' : `removed, back after ${repairs.join(' and ')} ms`;
    const load = loadavg()[0]?.toFixed(1);
    t.diagnostic(`${what}: ${came}; longest without an answer ${session.longestGapMs()} ms (load ${load})`);
    return repairs;
  }

  function disturb(t: TestContext, command: string, done?: () => Promise<void>): Promise<readonly number[]> {
    return seen(t, command, async () => {
      await machine.run(command);
      await done?.();
    });
  }

  async function keepsThroughARenewal(t: TestContext): Promise<void> {
    assert.deepEqual(await seen(t, 'a renewed lease', () => log.leaseRenewed()), []);
  }

  async function keeps(t: TestContext, command: string, done?: () => Promise<void>): Promise<void> {
    const repairs = await disturb(t, command, done);
    if (repairs.length > 0) t.diagnostic(JSON.stringify(await log.changes()));
    assert.deepEqual(repairs, [], `${command} takes the address off`);
  }

  async function repaired(t: TestContext, command: string, done?: () => Promise<void>): Promise<void> {
    const repairs = await disturb(t, command, done);
    assert.ok(repairs.length > 0, `${command} leaves the address alone`);
  }

  /** The output of `lbd check` about the manager. */
  async function checked(): Promise<string> {
    const text = await machine.output('lbd check --offline');
    return /^Network manager\n((?: .*\n)+)/m.exec(text)?.[1] ?? '';
  }

  /** The IPv4 addresses that were removed since the last action began. */
  async function removed(): Promise<readonly string[]> {
    const removals = (await log.changes()).filter(({ kind }) => kind === 'removed');
    return removals.flatMap(({ text }) => /^inet ([\d.]+)/.exec(text)?.[1] ?? []);
  }

  const remedyIn = (advice: string) => /To prevent that: (.*)/.exec(advice)?.[1] ?? 'false';
  const networkd = () => networkdIsDone(machine);
  const networkManager = () => networkManagerIsDone(machine);

  test('is removed by systemd-networkd when it starts or configures the NIC, and restored', async (t) => {
    await manageByNetworkd(machine);
    await holds(machine, VIP);
    await repaired(t, 'systemctl restart systemd-networkd', networkd);
    await repaired(t, RECONFIGURE, networkd);
    await keeps(t, 'networkctl reload', networkd);
    await keeps(t, 'networkctl renew eth0', networkd);
  });

  test('is removed by systemd-networkd despite KeepConfiguration=static, because the address has a lifetime', async (t) => {
    await machine.writeFile(
      '/etc/systemd/network/10-eth0.network.d/keep.conf',
      '[Network]\nKeepConfiguration=static\n',
    );
    await repaired(t, 'networkctl reload', networkd);
    assert.match(
      await checked(),
      /WARNING: .*KeepConfiguration=static \(\S+\/keep\.conf:2\) keeps only addresses without/,
    );
  });

  test('is kept by systemd-networkd after the commands that lbd check suggests', async (t) => {
    await machine.run('rm -rf /etc/systemd/network/10-eth0.network.d');
    const advice = await checked();
    assert.match(
      advice,
      /WARNING: eth0 is managed by systemd-networkd with \S+10-eth0\.network, which has no KeepConf/,
    );
    await machine.run(remedyIn(advice));
    await keeps(t, 'systemctl restart systemd-networkd', networkd);
    assert.deepEqual(await removed(), []);
    await keeps(t, RECONFIGURE, networkd);
    assert.match(await checked(), /^ {2}eth0 is managed by systemd-networkd .* It keeps VIPs/);
  });

  test("is kept together with the host's static address by KeepConfiguration=yes, but not by dhcp", async (t) => {
    await useStaticAddress(machine, machine.ip, 'KeepConfiguration=dhcp');
    await holds(machine, VIP);
    await disturb(t, 'systemctl restart systemd-networkd', networkd);
    assert.ok((await removed()).includes(machine.ip));

    const advice = await checked();
    assert.match(advice, /WARNING: .* keeps VIPs, but not the host's static address/);
    await machine.run(remedyIn(advice));
    await keeps(t, 'systemctl restart systemd-networkd', networkd);
    assert.deepEqual(await removed(), []);
    assert.doesNotMatch(await checked(), /WARNING/);

    // No setting prevents this, so the manual asks for a drain.
    await disturb(t, 'networkctl reconfigure eth0', async () => {
      await waitFor(async () => (await removed()).includes(machine.ip), {
        describe: "the removal of the host's address",
        everyMs: 1_000,
      });
      await networkd();
    });
  });

  test('is kept by NetworkManager unless a profile is applied again, and is then restored', async (t) => {
    await manageByNetworkManager(machine);
    await holds(machine, VIP);
    await keeps(t, 'systemctl restart NetworkManager', networkManager);
    await keeps(t, 'systemctl reload NetworkManager');
    await repaired(t, 'nmcli device reapply eth0');
    await repaired(t, 'nmcli connection up eth0');
    await keepsThroughARenewal(t);
    assert.match(await checked(), /^ {2}eth0 is managed by NetworkManager\. /);
  });

  test("is lost when ifupdown takes the NIC down, and restored after the host's own address", async (t) => {
    await manageByIfupdown(machine);
    await holds(machine, VIP);
    await keepsThroughARenewal(t);
    assert.match(await checked(), /^ {2}eth0 is managed by ifupdown\. /);
    // The closest equivalent of a reload, which networking.service does not have.
    await keeps(t, 'ifup --force eth0');
    await disturb(t, 'systemctl restart networking');
    const added = (await log.changes()).filter(({ kind }) => kind === 'added');
    const own = added.find(({ text }) => text.startsWith('inet 10.77.0.15'));
    assert.ok(own !== undefined, JSON.stringify(added));
    const back = added.find(({ text, atMs }) => text.startsWith(`inet ${VIP} `) && atMs > own.atMs);
    assert.ok(back !== undefined, JSON.stringify(added));
    t.diagnostic(`held ${back.atMs - own.atMs} ms after the host had its own address`);
  });
});
