import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PATIENT_HOLD, ROUTER_SYSCTLS, SECOND_KIND, Witness } from '../../support/bgp/bgp-witness.ts';
import { peersOf, waitForRecord } from '../../support/bgp/daemon-peers.ts';
import { HttpLoad, startWebServer } from '../../support/clients/http-requests.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const REQUESTS_PER_SECOND = 20;

/**
 * Settings by host. On two hosts lbd is restarted, killed and drained; the other two hosts die. One of each pair has
 * BFD.
 */
const HOSTS = {
  'steady-bfd': `bfd = "1s"\n${PATIENT_HOLD}`,
  steady: PATIENT_HOLD,
  'dying-bfd': `bfd = "1s"\n${PATIENT_HOLD}`,
  dying: 'hold_time = "6s"',
} as const;

const POOL = `[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/120"]
`;

/** The same configuration for all hosts. `steady-bfd` is in the AS of the second router. */
function toml(first: LabHost, second: LabHost): string {
  const peers = Object.entries(HOSTS).flatMap(([name, settings]) =>
    [first, second].map(({ ip }) => {
      const isInternal = ip === second.ip && name === 'steady-bfd';
      return `[[bgp.peer]]
address = "${ip}"
hosts = ["${name}"]
${isInternal ? 'local_asn = 64513' : ''}
${settings}`;
    }),
  );
  return `[bgp]
asn = 64512
${peers.join('\n')}
${POOL}`;
}

/**
 * What two routers and a client behind them see when lbd or its host ends: first with an lbd that opened its sessions
 * itself, then with one that took them over.
 */
describe('routers of a host whose lbd', { skip: SKIP || NO_ROUTING, concurrency: true }, () => {
  let lab: VirtualLab;
  let first: Witness;
  let second: Witness;

  before(async () => {
    ServiceManager.build();
    const routers = { first: { sysctls: ROUTER_SYSCTLS }, second: { sysctls: ROUTER_SYSCTLS } };
    const hosts = Object.fromEntries(Object.keys(HOSTS).map((name) => [name, {}]));
    lab = await VirtualLab.start({ hosts, others: { client: {}, allocator: {}, ...routers } });
    [first, second] = await Promise.all([
      Witness.start('bird', lab.host('first'), { hasPatientBfd: true }),
      Witness.start(SECOND_KIND, lab.host('second'), {
        hasPatientBfd: true,
        internal: [lab.host('steady-bfd')],
      }),
    ]);
    // One lbd allocates for all hosts. No test restarts or disconnects it.
    const allocator = await lab.startLbd(lab.host('allocator'), POOL);
    await allocator.waitForStatus(({ kubernetes }) => kubernetes.allocator.self, {
      describe: 'the allocator',
    });
    await lab
      .host('client')
      .ipBatch([
        `route add 203.0.113.0/24 via ${first.host.ip}`,
        `route add fd55::/120 via ${second.host.ip6}`,
      ]);
  });
  after(() => lab?.close());

  /** Two addresses for each host number: the client reaches one through each router. */
  function addressesOf({ ip }: LabHost): readonly [string, string] {
    const number = ip.split('.').at(-1);
    return [`203.0.113.${number}`, `fd55::${number}`];
  }

  /** Starts lbd on the host, with a Service whose endpoint is there; resolves when both routers know the route. */
  async function start(name: string): Promise<ServiceManager> {
    const host = lab.host(name);
    const lbd = await ServiceManager.start(lab.lab, host, toml(first.host, second.host));
    await lab.setEndpoints(name, [host]);
    await lab.serve(name, addressesOf(host), { externalTrafficPolicy: 'Local' });
    await learn(host, lbd);
    await untilBfdIsUp(host);
    return lbd;
  }

  /** Resolves when both routers send both addresses to the host, or have no route if `hasDirectory` is false. */
  async function learn(host: LabHost, lbd: ServiceManager, isThere = true): Promise<void> {
    const waits = [first, second].flatMap(({ routes }) =>
      addressesOf(host).map((ip) => routes.until(ip, isThere ? [host] : [])),
    );
    try {
      await Promise.all(waits);
    } catch (error) {
      throw new Error(`${error}\n${lbd.output}`, { cause: error });
    }
  }

  async function untilBfdIsUp(host: LabHost): Promise<void> {
    if (!host.name.endsWith('bfd')) return;
    for (const router of [first, second]) await router.untilBfdIsUp(host);
    await waitFor(async () => (await peersOf(host)).every(({ bfd }) => bfd?.state === 'up'), {
      describe: `BFD to be up at ${host.name}`,
    });
  }

  const heard = (host: LabHost) => Promise.all([first.heardAll(host), second.heardAll(host)]);

  /** A client sends requests through both routers while `act` runs: no request may fail, and no route may disappear. */
  async function withoutLoss(host: LabHost, lbd: ServiceManager, act: () => Promise<void>): Promise<void> {
    const sinceMs = labTimeMs();
    const client = lab.host('client');
    const [v4, v6] = addressesOf(host);
    const loads = await Promise.all(
      [`http://${v4}`, `http://[${v6}]`].map((url) => HttpLoad.start(client, url, REQUESTS_PER_SECOND)),
    );
    await act();
    const doneAtMs = labTimeMs();
    await waitFor(() => loads.every(({ requests }) => requests.some(({ at }) => at > doneAtMs)), {
      describe: 'later requests',
    });
    const requests = (await Promise.all(loads.map((load) => load.stop()))).flat();
    const failed = requests.filter(({ error }) => error !== undefined);
    const lost = [first, second].flatMap(({ routes }) =>
      addressesOf(host).flatMap((ip) => routes.lossesSince(ip, sinceMs)),
    );
    const text = `${failed.length} of ${requests.length}: ${JSON.stringify(failed[0])}\n${lbd.output}`;
    assert.deepEqual([failed.length, lost], [0, []], text);
  }

  /** Restarts lbd twice: the second restart takes over sessions that were taken over before. */
  async function restarted(host: LabHost, lbd: ServiceManager): Promise<void> {
    const before = await heard(host);
    await withoutLoss(host, lbd, async () => {
      for (let round = 0; round < 2; round++) await lbd.restart();
    });
    await untilBfdIsUp(host);
    // Any UPDATE that the restarts caused arrives before this one.
    await lab.setEndpoints(host.name, []);
    await learn(host, lbd, false);
    const expected = before.map((seen) => ({ ...seen, updates: seen.updates + 2 }));
    assert.deepEqual(
      await heard(host),
      expected,
      `a withdrawal of each family, and nothing else: ${lbd.output}`,
    );
    await lab.setEndpoints(host.name, [host]);
    await learn(host, lbd);
  }

  async function killed(host: LabHost, lbd: ServiceManager): Promise<void> {
    const before = await heard(host);
    await withoutLoss(host, lbd, async () => {
      await waitForRecord(host, addressesOf(host), 2);
      await lbd.restart('kill');
      for (const [index, router] of [first, second].entries())
        await router.heardAll(host, (before[index]?.sessions ?? 0) + 1);
    });
  }

  async function drained(host: LabHost, lbd: ServiceManager): Promise<void> {
    // Without gossip, lbd cannot see whether the other Node serves the VIPs.
    await lab.setEndpoints(host.name, [host, lab.host('client')]);
    const lbctl = (...args: readonly string[]) => host.run([...lbdCommand('lbctl', BINARY), ...args]);
    const fromMs = labTimeMs();
    const { drained, done, demotedRouted } = JSON.parse((await lbctl('drain', '--wait', '--json')).stdout);
    assert.deepEqual([drained, done, demotedRouted], [true, true, 2]);
    // A router receives the preference only from a host in its own AS.
    const preference = host.name === 'steady-bfd' ? 'localpref 0, ' : '';
    // Only FRR logs the MED.
    const med = second.kind === 'frr' ? 'metric 4294967294, ' : '';
    await first.logged(new RegExp(` ${host.ip}\\b.*community graceful-shutdown`));
    await second.logged(new RegExp(` ${host.ip}\\b.*${preference}${med}community graceful-shutdown`));
    await lbctl('undrain');
    await learn(host, lbd);
    const lost = [first, second].flatMap(({ routes }) =>
      addressesOf(host).flatMap((ip) => routes.lossesSince(ip, fromMs)),
    );
    assert.deepEqual(lost, []);
  }

  async function stopped(host: LabHost, lbd: ServiceManager): Promise<void> {
    await lbd.stop();
    await learn(host, lbd, false);
    const reason = new RegExp(`Administrative.shutdown.*"lbd is stopping on ${host.name}"`, 'i');
    for (const router of [first, second]) await router.logged(reason);
  }

  for (const name of ['steady', 'steady-bfd']) {
    describe(`is restarted${name === 'steady' ? '' : ' with BFD'}`, { concurrency: 1 }, () => {
      let host: LabHost;
      let lbd: ServiceManager;
      before(async () => {
        host = lab.host(name);
        lbd = await start(name);
        await startWebServer(host);
      });

      test('notice nothing', () => restarted(host, lbd));
      test('keep the routes when an lbd that took over its sessions is killed', () => killed(host, lbd));
      if (name === 'steady') {
        test('keep the routes when an lbd that opened its sessions itself is killed', () =>
          killed(host, lbd));
        test('are asked to prefer other hosts, and keep the routes, when it is drained', () =>
          drained(host, lbd));
      } else {
        test('are asked to prefer other hosts, and keep the routes, when the next lbd is drained', async () => {
          await lbd.restart();
          await drained(host, lbd);
        });
      }
      test('receive the reason when it is stopped', () => stopped(host, lbd));
    });
  }

  // The routers' own hold times, and lbd's with BFD, are longer than a test waits.
  test('dies with the host: withdraw its routes, and learn them again when it is back', async () => {
    const [host, lbd] = [lab.host('dying'), await start('dying')];
    await lab.lab.segment().disconnect(host);
    await learn(host, lbd, false);
    await lab.lab.segment().connect(host);
    await learn(host, lbd);
  });

  test('dies with the host with BFD: withdraw its routes when lbd had taken over its sessions', async () => {
    const [host, lbd] = [lab.host('dying-bfd'), await start('dying-bfd')];
    await lbd.restart();
    await lab.lab.segment().disconnect(host);
    await learn(host, lbd, false);
  });
});
