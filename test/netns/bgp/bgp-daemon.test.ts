import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { BgpDocument } from '../../../src/daemon/types.ts';
import { PATIENT_HOLD, ROUTER_SYSCTLS, Witness } from '../../support/bgp/bgp-witness.ts';
import { HttpLoad, type HttpRequest, startWebServer } from '../../support/clients/http-requests.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const GATEWAY = '10.77.0.1';
/** In no pool and no subnet. */
const DNS = '192.0.2.53';
/** Stands in for a DNS server. */
const SERVER = `require('node:net').createServer().listen(5353, () => console.log('listening'))`;

/** BIRD is the gateway, so it needs no address here. */
function toml(frr: LabHost | undefined, hosts: readonly LabHost[]): string {
  return `[gossip]
seeds = ${JSON.stringify(hosts.map(({ ip }) => ip))}
insecure = true
${PATIENT_TIMERS}
[bgp]
asn = 64512
[[bgp.peer]]
name = "tor"
asn = 64513
${PATIENT_HOLD}
${frr === undefined ? '' : `[[bgp.peer]]\nname = "frr"\naddress = "${frr.ip}"\n${PATIENT_HOLD}`}
[[bgp.advertise]]
pools = ["hidden"]
withhold = true
[[bgp.advertise]]
pools = ["weighted"]
weight = "endpoints"
[[pool]]
name = "default"
addresses = ["203.0.113.0/24", "fd55::/64"]
aggregate = { v4 = 24, v6 = 64 }
[[pool]]
name = "hidden"
addresses = ["198.51.100.0/25"]
[[pool]]
name = "weighted"
addresses = ["198.51.100.128/25"]
[[address]]
name = "dns"
v4 = "${DNS}"
check = "tcp://:5353"
`;
}

/** `make test-all` adds FRR as a second router. */
describe('three hosts with lbd and BIRD as their gateway', { skip: SKIP || NO_ROUTING }, () => {
  let lab: VirtualLab;
  let hosts: readonly [LabHost, LabHost, LabHost];
  let client: LabHost;
  let routers: readonly Witness[];
  let config: string;
  let lbd: Lbd;

  before(async () => {
    const sysctls = ROUTER_SYSCTLS;
    const others = { client: {}, bird: { sysctls }, frr: { sysctls } };
    lab = await VirtualLab.start({ hosts: { h1: {}, h2: {}, h3: {} }, others });
    hosts = [lab.host('h1'), lab.host('h2'), lab.host('h3')];
    client = lab.host('client');
    await lab.host('bird').ipBatch([`addr add ${GATEWAY}/24 dev eth0`]);
    routers = await Promise.all([
      Witness.start('bird', lab.host('bird')),
      ...(IS_TEST_ALL ? [Witness.start('frr', lab.host('frr'))] : []),
    ]);
    config = toml(routers[1]?.host, hosts);
    const [first] = await Promise.all([
      ...hosts.map((host) => lab.startLbd(host, config)),
      ...hosts.map((host) => startWebServer(host)),
    ]);
    lbd = first as Lbd;
  });
  after(() => lab?.close());

  /** Resolves when all routers send the prefix to exactly these hosts; an empty list means no route. */
  async function learn(prefix: string, expected: readonly LabHost[]): Promise<void> {
    await Promise.all(routers.map(({ routes }) => routes.until(prefix, expected)));
  }

  /** Sends the client's requests for the prefix through the router. */
  const via = (router: Witness, prefix: string) =>
    client.ipBatch([`route replace ${prefix} via ${router.host.ip}`]);

  test('all hosts serve an aggregate of each family', async () => {
    await lab.setEndpoints('web', hosts);
    await lab.serve('web', ['203.0.113.1', 'fd55::1']);
    await learn('203.0.113.0/24', hosts);
    await learn('fd55::/64', hosts);
    for (const router of routers) {
      await via(router, '203.0.113.0/24');
      const load = await HttpLoad.start(client, '203.0.113.1', 50);
      await waitFor(() => new Set(load.requests.map(({ by }) => by)).size === hosts.length, {
        describe: `answers of all hosts over ${router.kind}`,
      });
      const failed = (await load.stop()).filter(({ error }) => error !== undefined);
      assert.deepEqual(failed, []);
    }
  });

  test('a drained host keeps the route of a Service whose only endpoint it has, until another host has one', async () => {
    const [h1, , h3] = hosts;
    await lab.setEndpoints('only', [h3]);
    await lab.serve('only', ['203.0.113.8'], { externalTrafficPolicy: 'Local' });
    await learn('203.0.113.8', [h3]);
    const { code, stdout, stderr } = await lab.command(h3, 'lbctl', ['drain', '--wait', '--json']);
    const { drained, done, unplaced } = JSON.parse(stdout);
    assert.deepEqual([code, drained, done, unplaced], [1, true, true, ['203.0.113.8']]);
    assert.match(stderr, /^lbctl: .*203\.0\.113\.8.*reboot.*"lbctl explain"/m);
    await learn('203.0.113.8', [h3]);
    await learn('203.0.113.0/24', [h1, hosts[1]]);
    await lab.setEndpoints('only', [h1, h3]);
    await learn('203.0.113.8', [h1]);
    await lab.command(h3, 'lbctl', ['undrain']);
    await learn('203.0.113.0/24', hosts);
  });

  test('no request is lost when a host is drained', async () => {
    const [h1, h2, h3] = hosts;
    for (const router of routers) {
      await via(router, '203.0.113.0/24');
      const load = await HttpLoad.start(client, '203.0.113.1', 50);
      await waitFor(() => load.requests.some(({ by }) => by === h3.name), { describe: 'an answer of h3' });
      const [movedAt] = await Promise.all([
        learn('203.0.113.0/24', [h1, h2]).then(labTimeMs),
        lab.command(h3, 'lbctl', ['drain', '--wait']),
      ]);
      const drainedAt = labTimeMs();
      await waitFor(() => load.requests.filter(({ at }) => at > drainedAt).length >= 10, {
        describe: 'requests after the drain',
      });
      // A router that changes its next hops spreads connections anew. A host resets those that it did not open itself.
      const isMoved = ({ at, error = '' }: HttpRequest) => at < movedAt && /ECONNRESET|EPIPE/.test(error);
      const lost = (await load.stop()).filter((request) => request.error !== undefined && !isMoved(request));
      assert.deepEqual(lost, []);
      await lab.command(h3, 'lbctl', ['undrain']);
      await learn('203.0.113.0/24', hosts);
    }
  });

  test('the aggregate is withdrawn when its Services lose their last endpoint', async () => {
    await lab.setEndpoints('web', []);
    await learn('203.0.113.0/24', []);
    await learn('fd55::/64', []);
  });

  test('requests follow the endpoints of a Local Service', async () => {
    const [h1, h2, h3] = hosts;
    await lab.setEndpoints('local', [h1]);
    await lab.serve('local', ['203.0.113.9'], { externalTrafficPolicy: 'Local' });
    await learn('203.0.113.9', [h1]);
    for (const to of [h2, h3, h1]) {
      await lab.setEndpoints('local', [to]);
      await learn('203.0.113.9', [to]);
      assert.equal(
        (await client.run(['curl', '-sS', '--noproxy', '*', 'http://203.0.113.9/'])).stdout,
        to.name,
      );
    }
  });

  test('lbctl says what lbd does not advertise to the gateway, and why', async () => {
    await lab.setEndpoints('secret', hosts);
    await lab.serve('secret', ['198.51.100.1']);
    await lab.serve('idle', ['203.0.113.7'], { externalTrafficPolicy: 'Local' });
    const line = config.split('\n').indexOf('pools = ["hidden"]') + 1;
    const { peers } = await waitFor(
      async () => {
        const document = JSON.parse((await lbd.lbctl(['bgp', 'routes', '--json'])).stdout) as BgpDocument;
        const reasonOf = (prefix: string) => {
          const route = document.routes.find((each) => each.prefix === prefix);
          return route?.obstacle ?? route?.peers[0]?.reason;
        };
        assert.equal(reasonOf('203.0.113.7/32'), 'no endpoint is ready');
        assert.equal(reasonOf('198.51.100.1/32'), `withheld: /etc/lbd.toml:${line}`);
        return document;
      },
      { describe: 'the reasons for both routes' },
    );
    assert.deepEqual(
      peers.map(({ name, address, asn, state }) => [name, address, asn, state]),
      [
        ['tor', GATEWAY, 64513, 'established'],
        ...(IS_TEST_ALL ? [['frr', lab.host('frr').ip, 64513, 'established']] : []),
      ],
    );
  });

  test('routers learn an [[address]] from the hosts where its check passes', async () => {
    const [h1, h2] = hosts;
    const servers = [h1, h2].map((host) => host.spawn([process.execPath, '-e', SERVER]));
    const [ending] = await Promise.all(servers);
    await learn(DNS, [h1, h2]);
    ending?.kill('SIGKILL');
    await learn(DNS, [h2]);
  });

  if (!IS_TEST_ALL) return;

  test('FRR weights hosts by their number of endpoints', async () => {
    const [h1, h2] = hosts;
    await lab.setEndpoints('weighted', [h1, h1, h1, h2]);
    await lab.serve('weighted', ['198.51.100.200'], { externalTrafficPolicy: 'Local' });
    await learn('198.51.100.200', [h1, h2]);
    await waitFor(
      async () => {
        const { stdout } = await lab.host('frr').run(['ip', '-j', 'route', 'show', '198.51.100.200']);
        const [route] = JSON.parse(stdout) as [{ readonly nexthops: { gateway: string; weight: number }[] }];
        const weights = new Map(route.nexthops.map(({ gateway, weight }) => [gateway, weight]));
        assert.deepEqual([weights.get(h1.ip), weights.get(h2.ip)], [75, 25], stdout);
        return true;
      },
      { describe: 'the weights at FRR' },
    );
  });
});
