import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { BgpDocument } from '../../../src/daemon/types.ts';
import { PATIENT_HOLD, ROUTER_SYSCTLS, SECOND_KIND, Witness } from '../../support/bgp/bgp-witness.ts';
import { waitForRecord } from '../../support/bgp/daemon-peers.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { type Lbd, lbdCommand } from '../../support/lab/lab-lbd.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { waitForNoProblem, waitForProblem, waitForRefusal } from '../../support/outcomes.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { BINARY, onNic, SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const WEB = ['203.0.113.1', '203.0.113.2', '203.0.113.3'] as const;

/** An address in the subnet of the host. */
const LOCAL = '10.77.0.200';
const PASSWORD_FILE = '/etc/lbd/password';

type Written = {
  /** Lines for the iBGP peer; default: `PATIENT_HOLD`. */
  readonly inside?: string;
  readonly morePeers?: readonly string[];
  /** [[bgp.advertise]] */
  readonly rules?: readonly string[];
};

/** One lbd whose configuration changes repeatedly. Each session stays up if its settings allow it. */
describe('a reload of [bgp]', { skip: SKIP || NO_ROUTING }, () => {
  let lab: VirtualLab;
  let host: LabHost;
  let bird: Witness;
  let inside: Witness;
  /** The router with one session for each family. */
  let split: Witness;
  let lbd: Lbd;

  before(async () => {
    const sysctls = ROUTER_SYSCTLS;
    const routers = { bird: { sysctls }, inside: { sysctls }, split: { sysctls } };
    lab = await VirtualLab.start({ hosts: { h1: {} }, others: routers });
    host = lab.host('h1');
    [bird, inside, split] = await Promise.all([
      Witness.start('bird', lab.host('bird')),
      Witness.start(SECOND_KIND, lab.host('inside'), { internal: [host] }),
      Witness.start('bird', lab.host('split'), { splitWithPassword: 'first' }),
    ]);
    lbd = await lab.startLbd(host, POOL);
    // Ordered by age, the newest last.
    for (const [index, ip] of WEB.entries()) {
      await lab.setEndpoints(`web${index}`, [host]);
      await lab.serve(`web${index}`, [ip], { externalTrafficPolicy: 'Local' });
    }
  });
  after(() => lab?.close());

  const POOL = `[[pool]]\nname = "default"\naddresses = ["203.0.113.0/24", "fd55::/120", "${LOCAL}"]\n`;

  function toml({ inside: toInside = PATIENT_HOLD, morePeers = [], rules = [] }: Written): string {
    return `[bgp]
asn = 64512
[[bgp.peer]]
name = "bird"
address = "${bird.host.ip}"
${PATIENT_HOLD}
[[bgp.peer]]
name = "inside"
address = "${inside.host.ip}"
local_asn = 64513
${toInside}
${morePeers.map((peer) => `[[bgp.peer]]\n${peer}`).join('\n')}
${rules.map((rule) => `[[bgp.advertise]]\n${rule}`).join('\n')}
${POOL}`;
  }

  async function learn(router: Witness, expected: readonly string[]): Promise<void> {
    await Promise.all(WEB.map((ip) => router.routes.until(ip, expected.includes(ip) ? [host] : [])));
  }

  /** Waits until the router's daemon shows this for the first address. */
  async function has(router: Witness, expected: RegExp): Promise<void> {
    const matches = async () => {
      const text = await router.route(WEB[0]);
      if (expected.test(text)) return true;
      throw new Error(text);
    };
    await waitFor(matches, { describe: `${router.kind} to have ${expected}` });
  }

  const sessions = async () => [(await bird.heardAll(host)).sessions, (await inside.heardAll(host)).sessions];

  test('starts the speaker when [bgp] is added, and both routers learn all routes', async () => {
    await lbd.reload(toml({}));
    await Promise.all([learn(bird, WEB), learn(inside, WEB)]);
    assert.deepEqual(await sessions(), [1, 1]);
  });

  test('sends an UPDATE to the peers that a changed rule names, on the hosts that it names', async () => {
    await lbd.reload(
      toml({
        rules: [
          'hosts = ["other-*"]\nwithhold = true',
          'peers = ["bird"]\ncommunities = ["64512:100", "64512:1:2", "no-export"]\nmed = 50\nprepend = 2',
          'peers = ["inside"]\nlocal_pref = 250',
        ],
      }),
    );
    await has(bird, /as_path: 64512 64512 64512\n/);
    await has(bird, /med: 50\n/);
    await has(bird, /community: .*\(64512,100\)/);
    await has(bird, /community: .*\(65535,65281\)/);
    await has(bird, /large_community: \(64512, 1, 2\)/);
    await has(inside, /localpref 250, valid, internal|local_pref: 250\n/);
    await lbd.reload(toml({ rules: ['peers = ["inside"]\nwithhold = true'] }));
    await learn(inside, []);
    await has(bird, /as_path: 64512\n(?![\s\S]*med)/);
    assert.deepEqual(await sessions(), [1, 1]);
  });

  test('withholds the newest Service when max_prefixes is exceeded, and lbctl status says so', async () => {
    await lbd.reload(toml({ inside: `${PATIENT_HOLD}\nmax_prefixes = 2` }));
    await Promise.all([learn(bird, WEB), learn(inside, WEB.slice(0, 2))]);
    await waitForProblem(lbd, 'bgp-routes', { detail: /inside .* 2 .*max_prefixes\D+1 / });
    await lbd.reload(toml({}));
    await learn(inside, WEB);
    assert.deepEqual(await sessions(), [1, 1]);
  });

  test('reconnects only the peer whose OPEN changes, and that router keeps its routes', async () => {
    const sinceMs = labTimeMs();
    await lbd.reload(toml({ inside: 'hold_time = "90s"' }));
    await inside.heardAll(host, 2);
    assert.deepEqual(await sessions(), [1, 2]);
    for (const ip of WEB) assert.deepEqual(inside.routes.lossesSince(ip, sinceMs), []);
  });

  test("changes a password while a router's sessions, one for each family, are up", async () => {
    const setPassword = async (password: string) => {
      await host.writeFile(PASSWORD_FILE, password);
      await lbd.reload();
      const isSet = async () => {
        const { stdout } = await host.run(['ss', '-Htni', 'dport', '=', ':179']);
        return stdout.split(password).length === 3 || Promise.reject(new Error(stdout));
      };
      await waitFor(isSet, { describe: `both connections to have the password ${password}` });
    };
    await host.writeFile(PASSWORD_FILE, 'first');
    const peers = [split.host.ip, split.host.ip6].map(
      (address) => `address = "${address}"\npassword_file = "${PASSWORD_FILE}"\n${PATIENT_HOLD}`,
    );
    await lab.setEndpoints('six', [host]);
    await lab.serve('six', ['fd55::1'], { externalTrafficPolicy: 'Local' });
    await lbd.reload(toml({ inside: 'hold_time = "90s"', morePeers: peers }));
    await Promise.all([learn(split, WEB), split.routes.until('fd55::1', [host])]);
    assert.doesNotMatch((await lbd.lbctl(['status'], { mayFail: true })).stdout, /BGP: .* does not accept/);

    // As when the ConfigMap names a Secret that the chart has not copied to this host yet.
    await host.run(['rm', PASSWORD_FILE]);
    await lbd.reload();
    const waiting = (await lbd.status()).bgp?.peers.filter(({ reason }) => reason?.includes(PASSWORD_FILE));
    assert.deepEqual(
      waiting?.map(({ state }) => state),
      ['established', 'established'],
    );

    await setPassword('second');
    // TCP retransmits what was sent meanwhile, signed with the old password, which the router still has.
    await setPassword('first');
    await lab.setEndpoints('six', []);
    await split.routes.until('fd55::1', []);
    assert.equal((await split.heard(host)).sessions, 2);
  });

  test('ends the sessions when [bgp] is removed, and routers receive the reason', async () => {
    await lbd.reload(POOL);
    await Promise.all([learn(bird, []), learn(inside, [])]);
    for (const router of [bird, inside]) await router.logged(/"\[bgp\] was removed from the configuration"/);
    await lbd.reload(toml({}));
    await Promise.all([learn(bird, WEB), learn(inside, WEB)]);
  });

  test('a reload refuses a rule that names no pool, and a start with it keeps the old routes and adds none', async () => {
    const sound = toml({ rules: ['pools = ["default"]\npeers = ["inside"]\nwithhold = true'] });
    const misread = sound.replace('["default"]', '["defualt"]');
    await lbd.reload(sound);
    await learn(inside, []);
    await lbd.reload(misread);
    await waitForProblem(lbd, 'reload-refused');
    await lbd.stop();
    await learn(bird, []);
    lbd = await lab.startLbd(host, misread);
    await waitForProblem(lbd, 'config-misread');
    await learn(bird, WEB);

    const { api } = lab.lab;
    const ip = '203.0.113.9';
    await lab.setEndpoints('new', [host]);
    await api.createService({ name: 'new' });
    await waitForRefusal(api, 'new', 'PoolSuspended');
    // As from an allocator that does not have this host's file.
    const status = { loadBalancer: { ingress: [{ ip }] } };
    await api.expect(
      'PATCH',
      '/api/v1/namespaces/default/services/new/status',
      { status },
      'application/merge-patch+json',
    );
    const isWithheld = async () => {
      const { routes }: BgpDocument = JSON.parse((await lbd.lbctl(['bgp', 'routes', '--json'])).stdout);
      return /suspended/.test(JSON.stringify(routes.find(({ prefix }) => prefix === `${ip}/32`) ?? {}));
    };
    await waitFor(isWithheld, { describe: `the route to ${ip} to be withheld` });
    assert.match((await lbd.lbctl(['explain', WEB[0], '--json'])).stdout, /"withheldBy"/);
    await learn(inside, []);

    await lbd.reload(toml({}));
    await waitForNoProblem(lbd, 'config-misread');
    await Promise.all([bird.routes.until(ip, [host]), learn(inside, WEB)]);
    await api.deleteService('new');
    await bird.routes.until(ip, []);
  });

  test('an upgrade keeps the routes of a host whose withhold rule can never match', {
    skip: NO_RELEASED,
  }, async () => {
    const text = toml({ rules: ['service_selector = "tier=a,tier=b"\nwithhold = true'] });
    await lbd.stop();
    await learn(bird, []);
    lbd = await lab.startLbd(host, text, { binary: releasedBinary() });
    await learn(bird, WEB);
    await lbd.stop();
    await learn(bird, []);
    lbd = await lab.startLbd(host, text);
    await waitForProblem(lbd, 'config-misread');
    await Promise.all([learn(bird, WEB), learn(inside, WEB)]);
    await lbd.reload(toml({}));
    await waitForNoProblem(lbd, 'config-misread');
  });

  test('lbctl lists what stays during a drain without [gossip]: layer 2 VIPs, and routes to the only endpoint', async () => {
    await lab.serve('local', [LOCAL]);
    await onNic(host, LOCAL);
    const { code, stdout, stderr } = await lbd.lbctl(['drain', '--wait', '--json'], { mayFail: true });
    assert.equal(code, 1, 'a reboot would take the routed VIPs down');
    const { drained, done, connections, unplaced, staying } = JSON.parse(stdout);
    assert.deepEqual([drained, done, connections, unplaced, staying], [true, true, undefined, WEB, 1]);
    assert.match(stderr, new RegExp(`^lbctl: .*${WEB.join(', ')}.*\nlbctl: 1 .*\\[gossip\\]$`, 'm'));
    await Promise.all([learn(bird, WEB), learn(inside, WEB)]);
    await onNic(host, LOCAL);
    await lbd.lbctl(['undrain']);
    await Promise.all([learn(bird, WEB), learn(inside, WEB)]);
  });

  test('sessions keep their password through restarts and a crash while a new password file is missing', async () => {
    const withPassword = (file: string) =>
      `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${split.host.ip}"\npassword_file = "${file}"\n${PATIENT_HOLD}
[[bgp.peer]]\naddress = "${bird.host.ip}"\n${file === PASSWORD_FILE ? '' : `password_file = "${file}"`}\n${PATIENT_HOLD}\n${POOL}`;
    const learnAll = (ips: readonly string[]) => Promise.all([learn(split, ips), learn(bird, ips)]);
    const sessions = () =>
      Promise.all([split, bird].map(async (router) => (await router.heard(host)).sessions));
    await lbd.stop();
    await learnAll([]);
    await host.writeFile(PASSWORD_FILE, 'first');
    ServiceManager.build();
    const service = await ServiceManager.start(lab.lab, host, withPassword(PASSWORD_FILE));
    await learnAll(WEB);
    const sessionsBefore = await sessions();

    // As when the ConfigMap names a Secret that the chart has not copied yet. One session had another password, and one had none.
    await service.upgrade(withPassword(`${PASSWORD_FILE}-new`));
    await service.restart();
    await lab.setEndpoints('web0', []);
    await learnAll(WEB.slice(1));
    assert.deepEqual(await sessions(), sessionsBefore);

    await waitForRecord(host, WEB.slice(1), 2);
    await service.restart('kill');
    await lab.setEndpoints('web0', [host]);
    await learnAll(WEB);

    // A reload that changes only the file is recorded too, or the next crash would look for a file that may be gone.
    await waitForRecord(host, WEB, 2);
    const renamed = `${PASSWORD_FILE}-renamed`;
    await host.writeFile(renamed, 'first');
    await host.writeFile('/etc/lbd.toml', withPassword(PASSWORD_FILE).replace(PASSWORD_FILE, renamed));
    await host.run([...lbdCommand('lbctl', BINARY), 'reload']);
    await waitForRecord(host, [renamed], 2);
  });
});
