import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LogLine } from '../../support/lab/lab-lbd.ts';
import { FOREVER, held, inState, SKIP } from '../../support/scenario.ts';
import {
  expectOnLink,
  expectRoutesOverLink,
  LINK,
  onLink,
  READY,
  TERMINATING,
  VirtualLab,
} from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const POOL = `[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/64"]
aggregate = { v4 = 24, v6 = 64 }
`;
const ALONE = '[[pool]]\nname = "alone"\naddresses = ["fd56::/120"]\nauto_assign = false\n';
const ROUTE_ROUNDS = 3;
const OTHERS_EVERY_MS = 10;

/** Changes to routed VIPs and to the host that has them, on real kernels. */
describe('routed VIPs', { skip: SKIP }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let h2: LabHost;

  before(async () => {
    lab = await VirtualLab.start({ hosts: { h1: {}, h2: {} } });
    h1 = lab.host('h1');
    h2 = lab.host('h2');
  });
  afterEach(() => lab.reset());
  after(() => lab?.close());

  test('are restored when their link is deleted, renamed or taken down, or loses an address or a route', async () => {
    const lbd = await lab.startLbd(h1, POOL + ALONE);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await lab.serve('dns', ['203.0.113.2']);
    await lab.serve('alone', ['fd56::1']);
    const all = ['203.0.113.1/24', '203.0.113.2/24', 'fd55::1/64', 'fd56::1/128'];
    const routes = ['203.0.113.0/24', 'fd55::/64', 'fd56::1'];
    async function expectWhole(): Promise<void> {
      await expectOnLink(h1, all);
      await expectRoutesOverLink(h1, routes);
      const isMarked = async () =>
        (await h1.run(['ip', 'link', 'show', LINK])).stdout.includes(' 02:6c:62:64:');
      const isPermanent = async () =>
        (await onLink(h1))?.every(({ valid_life_time: valid }) => valid === FOREVER);
      await waitFor(async () => (await isMarked()) && isPermanent(), {
        describe: 'the MAC of lbd, and permanent addresses',
      });
      await lbd.waitForStatus(({ addresses }) => addresses.every(({ state }) => state === 'held'), {
        describe: 'all VIPs to be held',
      });
    }
    await expectWhole();
    const faults = [
      `link delete ${LINK}`,
      `link set ${LINK} name lb-renamed`,
      `link set ${LINK} down`,
      `link set ${LINK} address 02:00:00:00:00:99`,
      `address delete 203.0.113.1/24 dev ${LINK}`,
      `address flush dev ${LINK}`,
      `address change 203.0.113.1/24 dev ${LINK} valid_lft 600 preferred_lft 600`,
      `route delete 203.0.113.0/24 dev ${LINK}`,
      `route delete fd55::/64 dev ${LINK}`,
      `route delete fd56::1/128 dev ${LINK}`,
    ];
    for (const fault of faults) {
      const args = fault.split(' ');
      const [object, , target] = args;
      const from = lbd.logs.length;
      await h1.run(['ip', ...args]);
      // Only the kernel's notification names the process, so this repair is not a periodic one. For links, older kernels name none.
      const isRepair = ({ event, by, route }: LogLine) =>
        event === 'virtual.repaired' &&
        (object === 'link' || /pid \d+/.test(String(by))) &&
        (object !== 'route' || route === target);
      await waitFor(() => lbd.logs.slice(from).some(isRepair), { describe: `a repair after ip ${fault}` });
      await expectWhole();
    }
    assert.ok(((await lbd.status()).virtual?.repairs ?? 0) >= faults.length);
    assert.doesNotMatch((await h1.run(['ip', '-o', 'link'])).stdout, /lb-renamed|02:00:00:00:00:99/);
    for (const name of ['web', 'dns', 'alone']) await lab.lab.api.deleteService(name);
    await expectOnLink(h1, []);
    // Restored routes go with the last address, too.
    await expectRoutesOverLink(h1, []);
  });

  test('get their route back while other programs change routes all the time', async () => {
    const lbd = await lab.startLbd(h1, POOL);
    await lab.serve('web', ['203.0.113.1']);
    await expectOnLink(h1, ['203.0.113.1/24']);
    const others = await h1.spawn(['ip', '-force', '-batch', '-']);
    const change = setInterval(
      () => others.write('route add 198.18.0.0/24 dev eth0\nroute del 198.18.0.0/24 dev eth0\n'),
      OTHERS_EVERY_MS,
    );
    try {
      for (let round = 1; round <= ROUTE_ROUNDS; round++) {
        await h1.run(['ip', 'route', 'delete', '203.0.113.0/24', 'dev', LINK]);
        await expectRoutesOverLink(h1, ['203.0.113.0/24']);
      }
      await lbd.waitForLog('virtual.repaired', { route: '203.0.113.0/24' });
    } finally {
      clearInterval(change);
      others.endInput();
      await others.exit;
    }
  });

  test('are listed by lbctl addresses with the layer 2 VIPs, and status says why the link is not a dummy, also after a restart', async () => {
    const local = '[[pool]]\nname = "office"\naddresses = ["10.77.0.200-10.77.0.220"]\nauto_assign = false\n';
    const first = await lab.startLbd(h1, POOL + local);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await lab.serve('desk', ['10.77.0.200']);
    await held(first, '203.0.113.1');
    await held(first, '10.77.0.200');
    await first.stop('SIGTERM');
    const lbd = await lab.startLbd(h1, POOL + local);
    await held(lbd, '203.0.113.1');
    await held(lbd, 'fd55::1');
    await held(lbd, '10.77.0.200');
    const { stdout } = await lbd.lbctl(['addresses']);
    const rows = stdout.trimEnd().split('\n').slice(1);
    const shown = rows.map((row) =>
      row
        .replace(/\b\d+(ms|s)\b/g, '…')
        .replace(/\s+/g, ' ')
        .trim(),
    );
    assert.deepEqual(shown, [
      `10.77.0.200/32 IPv4 layer 2 announced eth0 … … ${announcementsOf(rows[0])} pool office default/desk`,
      `203.0.113.1/24 IPv4 routed announced ${LINK} … permanent 0 pool default default/web`,
      `fd55::1/64 IPv6 routed announced ${LINK} … permanent 0 pool default default/web`,
    ]);
    const { virtual } = await lbd.status();
    const { stdout: status } = await lbd.lbctl(['status', '--verbose']);
    if (virtual?.type === 'bridge') assert.match(status, /kube-lb0 +a bridge with 2 .*"modprobe dummy"/);
    else assert.match(status, /kube-lb0 +a dummy with 2 routed VIPs\n/);
  });

  test('of a Local Service use terminating endpoints only when there are no others', async () => {
    await lab.startLbd(h1, POOL);
    const other = await lab.startLbd(h2, POOL);
    const spec = { externalTrafficPolicy: 'Local' };
    const own = ['203.0.113.9/32', 'fd55::9/128'];
    await lab.setEndpoints('some', [h1], () => TERMINATING);
    await lab.serve('some', ['203.0.113.9', 'fd55::9'], spec);
    await expectOnLink(h1, own);
    await inState(other, '203.0.113.9', 'elsewhere');
    await lab.setEndpoints('some', [h1, h2], (host) => (host === h1 ? TERMINATING : READY));
    await expectOnLink(h2, own);
    await expectOnLink(h1, []);
    await lab.setEndpoints('some', [h1, h2], () => TERMINATING);
    await expectOnLink(h1, own);
    await expectOnLink(h2, own);
    await lab.setEndpoints('some', [h1, h2], () => ({ ...TERMINATING, serving: false }));
    await expectOnLink(h1, []);
    await expectOnLink(h2, []);
    await inState(other, 'fd55::9', 'unserved');
  });

  test('of two pools with one aggregate share its route, which is removed with the last address of both', async () => {
    const pool = (name: string, range: string, length: number) =>
      `[[pool]]\nname = "${name}"\naddresses = ["${range}"]\naggregate = { v4 = ${length} }\n`;
    const low = pool('low', '203.0.113.0/25', 24);
    const lbd = await lab.startLbd(h1, low + pool('high', '203.0.113.128/25', 24));
    await lab.serve('low', ['203.0.113.1']);
    await lab.serve('high', ['203.0.113.129']);
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.129/24']);
    await expectRoutesOverLink(h1, ['203.0.113.0/24']);
    assert.ok((await lbd.status()).config.warnings.some((text) => /pools share .*route/.test(text)));

    // One aggregate inside the other: each is removed with the last of its own addresses.
    await lbd.reload(low + pool('high', '203.0.113.128/25', 26));
    await expectOnLink(h1, ['203.0.113.1/24', '203.0.113.129/26']);
    await expectRoutesOverLink(h1, ['203.0.113.0/24', '203.0.113.128/26']);
    await lab.lab.api.deleteService('low');
    await expectOnLink(h1, ['203.0.113.129/26']);
    await expectRoutesOverLink(h1, ['203.0.113.128/26']);
    await lab.lab.api.deleteService('high');
    await expectOnLink(h1, []);
    await expectRoutesOverLink(h1, []);
  });

  test('are routed individually as soon as their aggregate contains a gateway of the host', async () => {
    const lbd = await lab.startLbd(h1, POOL);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await expectOnLink(h1, ['203.0.113.1/24', 'fd55::1/64']);
    const route = ['default', 'via', '203.0.113.254', 'dev', 'eth0', 'onlink', 'metric', '500'];
    await h1.run(['ip', 'route', 'add', ...route]);
    try {
      await expectOnLink(h1, ['203.0.113.1/32', 'fd55::1/64']);
      const { reason } = await held(lbd, '203.0.113.1');
      assert.match(reason ?? '', /aggregate 203\.0\.113\.0\/24 .* 203\.0\.113\.254.* gateway/);
      const { stdout } = await h1.run(['ip', '-j', 'route', 'get', '203.0.113.254']);
      assert.equal(JSON.parse(stdout)[0].dev, 'eth0', 'and not the link, where it would end');
    } finally {
      await h1.run(['ip', 'route', 'delete', ...route]);
    }
    await expectOnLink(h1, ['203.0.113.1/24', 'fd55::1/64']);
  });
});

/** The number of announcements, which depends on the time since the first one. */
function announcementsOf(row = ''): string {
  return /(\d+)\s+pool/.exec(row)?.[1] ?? '';
}
