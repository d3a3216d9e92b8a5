import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LongConnections, type Losses } from '../../support/clients/long-connections.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { VipNetworkLab } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** Kept connections on VIP networks, from clients behind the router and on the link, under strict `rp_filter`. */

const COUNT = 5;

/** Counts the packets to or from the VIP network that reach a host through eth0. */
const LEAKS = `table netdev leaks {
  counter leaks {}
  chain ingress {
    type filter hook ingress device eth0 priority 0
    ip daddr 203.0.113.0/27 counter name leaks
    ip saddr 203.0.113.0/27 counter name leaks
    ip6 daddr 2001:db8:5::/64 counter name leaks
  }
}
`;

/** Sends a TCP reset from one address to another. */
const RESET = `
import socket, struct, sys
source, to = map(socket.inet_aton, sys.argv[1:])
tcp = struct.pack('!HHIIBBHHH', 80, 33333, 1, 0, 5 << 4, 4, 0, 0, 0)
header = struct.pack('!BBHHHBBH', 0x45, 0, 40, 0, 0, 64, 6, 0) + source + to
socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW).sendto(header + tcp, (sys.argv[2], 0))
`;

const staticNeighboursOf = async (host: LabHost) =>
  (await host.run(['ip', 'neighbour', 'show', 'nud', 'permanent'])).stdout;

for (const wire of ['separate', 'shared'] as const)
  describe(`connections to VIPs on a ${wire} wire`, { skip: SKIP }, () => {
    let lab: VipNetworkLab;
    let managers: readonly ServiceManager[];
    let vips: readonly string[];
    let h1: LabHost;
    let h2: LabHost;
    let h3: LabHost;

    const managerOf = (host: LabHost) => managers.find((each) => each.host === host) ?? assert.fail();
    const lbctl = (host: LabHost, ...args: readonly string[]) => host.run([...lbdCommand('lbctl'), ...args]);

    /** Waits until `host` has a forwarding rule for each VIP. */
    const untilPrepared = (host: LabHost) =>
      waitFor(
        async () => {
          const maps = await Promise.all(
            ['ip', 'ip6'].map((each) => listed(host, `map ${each} lbd last-host`)),
          );
          return vips.every((ip) => maps.join().includes(` . ${ip} `));
        },
        { describe: `the forwarding rules on ${host.name}` },
      );

    /** Makes `owner` the only undrained host, and waits until it has all VIPs. */
    async function moveTo(owner: LabHost): Promise<void> {
      await lab.cluster.undrain(owner);
      const others = lab.cluster.others(owner);
      for (const host of others) await lab.cluster.drain(host);
      for (const ip of vips) await lab.cluster.ownerOf(ip, { but: others });
      for (const host of others) await untilPrepared(host);
    }

    async function connect(ips = vips): Promise<readonly LongConnections[]> {
      const groups: LongConnections[] = [];
      for (const client of [lab.remote, lab.onLink])
        for (const ip of ips) groups.push(await LongConnections.open(client, ip, COUNT));
      return groups;
    }

    async function closeAndAssert(groups: readonly LongConnections[], losses?: Losses): Promise<void> {
      await Promise.all(groups.map((group) => group.closeAndAssert(losses)));
    }

    before(async () => {
      ServiceManager.build();
      lab = await VipNetworkLab.start({ wire, hosts: 3, gossip: 'drain_on_stop = true' });
      [h1, h2, h3] = lab.hosts as [LabHost, LabHost, LabHost];
      const nodes = await Nodes.start(lab.hosts);
      managers = await ServiceManager.startAll(lab.cluster);
      const [local, cluster] = [await lab.serve({ name: 'local' }), await lab.serve({ name: 'cluster' })];
      vips = [...local, ...cluster];
      await nodes.serve(Object.fromEntries(vips.map((ip) => [ip, local.includes(ip) ? 'Local' : 'Cluster'])));
      for (const host of lab.hosts) await host.run(['nft', '-f', '-'], { stdin: LEAKS });
    });
    after(() => lab?.close());

    test('survive two moves and restarts of lbd, and their packets stay on that wire', async () => {
      await moveTo(h1);
      const groups = [...(await connect())];
      await moveTo(h2);
      groups.push(...(await connect()));
      await moveTo(h3);
      const outcomes = await Promise.all(groups.map((group) => group.roundTrip()));
      assert.deepEqual(
        outcomes.map(({ alive }) => alive),
        groups.map(() => COUNT),
      );
      assert.match((await lbctl(h3, 'explain', vips[0] ?? '')).stdout, /previous +h2 /);
      for (const host of lab.hosts) await managerOf(host).restartUntilRules('ip lbd');
      // A previous owner has to find the router and the client again, although it has no address in their subnet.
      for (const host of [h1, h2]) await host.run(['ip', 'neighbour', 'flush', 'dev', lab.nicOf(host)]);
      await closeAndAssert(groups);
      if (wire === 'shared') return;
      for (const host of lab.hosts)
        assert.match(await listed(host, 'counter netdev leaks leaks'), /packets 0 /);
    });

    if (wire === 'separate')
      test("a reset that claims to come from a VIP is not relayed into the hosts' network", async () => {
        await moveTo(h2);
        await h1.run(['nft', 'reset', 'counter', 'netdev', 'leaks', 'leaks']);
        await lab.onLink.run(['ip', 'route', 'add', h1.ip, 'via', vips[0] ?? '']);
        const dropped = async () =>
          /packets (\d+) .*the host has no address/.exec(await listed(h2, 'chain ip lbd-ports closed'))?.[1];
        const before = await dropped();
        await lab.onLink.run(['python3', '-c', RESET, vips[0] ?? '', h1.ip]);
        await waitFor(async () => (await dropped()) !== before, { describe: 'the filter to drop the reset' });
        assert.match(await listed(h1, 'counter netdev leaks leaks'), /packets 0 /);
      });

    test('survive when their host briefly loses the VIP network', async () => {
      await moveTo(h1);
      const groups = await connect(vips.slice(0, 2));
      await moveTo(h2);
      await lab.segment.disconnect(h1);
      await waitFor(async () => (await listed(h2, 'map ip lbd awaited-host')).includes('expires'), {
        describe: 'h2 to delay resets',
      });
      await lab.segment.connect(h1);
      await closeAndAssert(groups);
    });

    test('are reset when their host loses the VIP network', async () => {
      await moveTo(h1);
      // On a shared wire, h1's pod is cut off too, and the policy Cluster may choose it.
      const groups = await connect(wire === 'shared' ? vips.slice(0, 2) : vips);
      await moveTo(h2);
      await lab.segment.disconnect(h1);
      await closeAndAssert(groups, { ended: COUNT });
      await lab.segment.connect(h1);
    });

    if (wire === 'separate')
      test('are reset when their host dies, which only probes on another wire can show', async () => {
        await moveTo(h1);
        // With the policy Cluster, the new owner may choose the pod on the dead host.
        const groups = await connect(vips.slice(0, 2));
        await lab.cluster.undrain(h2);
        const segments = [lab.cluster.lab.segment('lan'), lab.segment];
        for (const segment of segments) await segment.disconnect(h1);
        await closeAndAssert(groups, { ended: COUNT });
        for (const segment of segments) await segment.connect(h1);
      });

    test(`${wire === 'shared' ? 'survive' : 'are reset'} when lbd stops on their host`, async () => {
      await moveTo(h3);
      const groups = await connect();
      await moveTo(h2);
      await managerOf(h3).stop();
      assert.equal((await staticNeighboursOf(h3)) === '', wire === 'shared');
      await h3.run([...lbdCommand('lbd'), 'cleanup']);
      assert.equal(await staticNeighboursOf(h3), '');
      await closeAndAssert(groups, { ended: wire === 'shared' ? 0 : COUNT });
    });
  });
