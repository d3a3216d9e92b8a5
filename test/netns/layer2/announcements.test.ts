import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { NO_TCPDUMP } from '../../support/real-root.ts';
import { addressOf, held, inState, SKIP } from '../../support/scenario.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** How often lbd announces an address after it takes it, each time in both forms. */
const SERIES = 5;
const VIP = '10.77.1.0';
const VIPS = [VIP, '10.77.1.1'];
const INTERVAL_MS = 10_000;
const TOML = `[[pool]]
name = "default"
addresses = ["10.77.1.0/31"]
`;

type Frame = { readonly ip: string; readonly mac: string; readonly isReply: boolean };

/**
 * The announcements of VIPs that a host on the segment receives. Their timing is tested in virtual time, in
 * test/unit/iface/layer2/announcing.test.ts and arp-rate-limit.test.ts.
 */
describe('announcements on the segment', { skip: SKIP || NO_TCPDUMP }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let capture: LabProcess;
  let lbd: Lbd;

  before(async () => {
    lab = await VirtualLab.start({
      hosts: { h1: {} },
      others: { client: {} },
      segments: { lan: { v4: '10.77.0.0/16', v6: null } },
    });
    h1 = lab.host('h1');
    const tcpdump = ['tcpdump', '-i', 'eth0', '-t', '-nle', '--immediate-mode', 'arp'];
    capture = await lab.host('client').spawn(tcpdump);
    await capture.waitForLine(/listening on/);
    lbd = await lab.startLbd(h1, TOML);
  });
  after(() => lab?.close());

  /** Only gratuitous frames: sender and target are the same address. */
  function frames(): readonly Frame[] {
    return capture.lines.flatMap(({ text }) => {
      const [, mac = '', request, reply] =
        /^(\S+) > ff:ff:ff:ff:ff:ff.*(?:who-has (\S+) .*tell \2|Reply (\S+) is-at)/.exec(text) ?? [];
      const ip = request ?? reply;
      if (ip === undefined) return [];
      return [{ ip: ip.replace(/[,:]$/, ''), mac, isReply: reply !== undefined }];
    });
  }

  /** Waits until every VIP was announced with this MAC in both forms, `times` times at least. */
  async function announced(mac: string, times = 1): Promise<void> {
    const count = (ip: string, isReply: boolean) =>
      frames().filter((frame) => frame.mac === mac && frame.ip === ip && frame.isReply === isReply).length;
    await waitFor(() => VIPS.every((ip) => count(ip, true) >= times && count(ip, false) >= times), {
      describe: `${times} announcements of each VIP by ${mac} in both forms`,
    });
  }

  async function counted(): Promise<number> {
    return (await held(lbd, VIP)).announcements;
  }

  test(`new addresses are announced in both forms, ${SERIES} times each, and counted`, async () => {
    for (const [index, ip] of VIPS.entries()) await lab.serve(`web-${index}`, [ip]);
    await announced(h1.nic('eth0').mac, SERIES);
    const { addresses } = await lbd.status();
    assert.ok(addresses.every(({ announcements }) => announcements >= SERIES));
    const { stdout, stderr } = await lbd.lbctl(['addresses', '--json']);
    assert.match(stdout, /"announcements": ?[5-9]/, stderr);
  });

  test('are repeated with the new MAC when the MAC of the NIC changes', async () => {
    const mac = '02:00:00:00:77:01';
    await h1.ipBatch([`link set eth0 address ${mac}`]);
    await announced(mac, SERIES);
  });

  test('are counted as unsent while the NIC rejects frames, and sent when it accepts them again', async () => {
    const mac = '02:00:00:00:77:02';
    const before = await counted();
    await h1.run(['tc', 'qdisc', 'replace', 'dev', 'eth0', 'root', 'pfifo', 'limit', '0']);
    await h1.ipBatch([`link set eth0 address ${mac}`]);
    await lbd.waitForStatus((status) => (addressOf(status, VIP)?.unsentFrames ?? 0) >= 2, {
      describe: 'unsent frames',
    });
    assert.equal(await counted(), before);
    const { stdout } = await lbd.lbctl(['addresses']);
    assert.match(stdout, new RegExp(`^${VIP}/32 .* ${before} \\(\\d+ frames unsent\\) `, 'm'));
    await h1.run(['tc', 'qdisc', 'delete', 'dev', 'eth0', 'root']);
    await announced(mac);
    await waitFor(async () => (await counted()) > before, { describe: 'the count' });
  });

  test('are repeated when the NIC comes up again', async () => {
    const mac = '02:00:00:00:77:03';
    await h1.linkDown();
    await inState(lbd, VIP, 'no-interface');
    // The new MAC tells these announcements from earlier ones.
    await h1.ipBatch([`link set eth0 address ${mac}`]);
    await h1.linkUp();
    await announced(mac);
  });

  test('are sent with the new MAC when lbd adopts addresses after the NIC was given another', async () => {
    await lbd.stop('SIGKILL');
    const mac = '02:00:00:00:77:04';
    await h1.ipBatch([`link set eth0 address ${mac}`]);
    const client = lab.host('client');
    await client.ipBatch([`neigh replace ${VIP} lladdr 02:00:00:00:77:03 dev eth0 nud stale`]);
    lbd = await lab.startLbd(h1, TOML);
    await announced(mac);
    await waitFor(async () => (await client.run(['ip', 'neigh', 'show', VIP])).stdout.includes(mac), {
      describe: 'the new MAC in the cache of a client that knew the old one',
    });
    const { addresses } = await lbd.status();
    assert.ok(
      addresses.every(({ announcements, heldSinceMs }) => announcements > 0 && heldSinceMs !== undefined),
    );
  });

  test('are repeated at the configured interval', async () => {
    const before = await counted();
    const fromMs = performance.now();
    await lbd.reload(`[local]\nannounce_interval = "${INTERVAL_MS / 1_000}s"\n\n${TOML}`);
    await waitFor(async () => (await counted()) > before, { describe: 'the next announcement' });
    assert.ok(performance.now() - fromMs >= INTERVAL_MS, 'not before the interval is over');
  });
});
