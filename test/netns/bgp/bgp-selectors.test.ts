import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PATIENT_HOLD, ROUTER_SYSCTLS, Witness } from '../../support/bgp/bgp-witness.ts';
import { isUp, peersOf, waitForPeer } from '../../support/bgp/daemon-peers.ts';
import { HttpLoad, startWebServer } from '../../support/clients/http-requests.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { VirtualLab } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const AGGREGATE = '203.0.113.0/24';
const [WEB, DB] = ['203.0.113.1', '203.0.113.2'];
const REQUESTS_PER_SECOND = 20;

/** `tor` has sessions with the nodes of rack 7. `isp` has one with every node, and gets public Services from edge nodes. */
function toml(tor: LabHost, isp: LabHost): string {
  return `[bgp]
asn = 64512
[[bgp.peer]]
name = "tor"
address = "${tor.ip}"
node_selector = "rack=7"
${PATIENT_HOLD}
[[bgp.peer]]
name = "isp"
address = "${isp.ip}"
${PATIENT_HOLD}
[[bgp.advertise]]
peers = ["isp"]
node_selector = "edge"
service_selector = "expose=internet"
communities = ["64512:100"]
[[bgp.advertise]]
peers = ["isp"]
withhold = true
[[pool]]
name = "default"
addresses = ["${AGGREGATE}"]
aggregate = { v4 = 24 }
`;
}

describe('BGP peers and rules with selectors', { skip: SKIP || NO_ROUTING }, () => {
  let lab: VirtualLab;
  let h1: LabHost;
  let h2: LabHost;
  let tor: Witness;
  let isp: Witness;
  let daemons: readonly ServiceManager[];

  const label = (path: string, labels: Readonly<Record<string, string | null>>) =>
    lab.lab.api.expect('PATCH', `/api/v1/${path}`, { metadata: { labels } }, 'application/merge-patch+json');
  const expose = (name: string, value: string | null) =>
    label(`namespaces/default/services/${name}`, { expose: value });
  const lbctl = async (host: LabHost, ...args: readonly string[]) =>
    (await lab.command(host, 'lbctl', args)).stdout;

  before(async () => {
    ServiceManager.build();
    const sysctls = ROUTER_SYSCTLS;
    lab = await VirtualLab.start({
      hosts: { h1: {}, h2: {} },
      others: { client: {}, tor: { sysctls }, isp: { sysctls } },
    });
    [h1, h2] = [lab.host('h1'), lab.host('h2')];
    [tor, isp] = await Promise.all([
      Witness.start('bird', lab.host('tor')),
      Witness.start('bird', lab.host('isp')),
    ]);
    for (const metadata of [{ name: 'h1', labels: { rack: '7', edge: '' } }, { name: 'h2' }])
      await lab.lab.api.expect('POST', '/api/v1/nodes', { apiVersion: 'v1', kind: 'Node', metadata });
    daemons = await Promise.all(
      lab.hosts.map((host) => ServiceManager.start(lab.lab, host, toml(tor.host, isp.host))),
    );
    await Promise.all(lab.hosts.map((host) => startWebServer(host)));
    await Promise.all(['web', 'db'].map((name) => lab.setEndpoints(name, lab.hosts)));
    await lab.serve('web', [WEB], { sessionAffinity: 'ClientIP' });
    await lab.serve('db', [DB]);
    await lab
      .host('client')
      .ipBatch([`route add ${WEB} via ${isp.host.ip}`, `route add ${DB} via ${tor.host.ip}`]);
  });
  after(() => lab?.close());

  test('a router gets a Service only while it has the label, and never the aggregate over it', async () => {
    await tor.routes.until(AGGREGATE, [h1]);
    await expose('db', 'internet');
    await isp.routes.until(DB, [h1]);
    assert.match(await isp.route(DB), /\(64512,100\)/);
    await expose('db', null);
    await expose('web', 'internet');
    await Promise.all([isp.routes.until(DB, []), isp.routes.until(WEB, [h1])]);
    assert.deepEqual([isp.routes.hops(AGGREGATE), isp.routes.lossesSince(AGGREGATE, 0)], [[], []]);
  });

  test('the commands name the selectors, and warn of session affinity', async () => {
    assert.match(await lbctl(h2, 'bgp'), /^tor .* not selected .* node_selector "rack=7"/m);
    assert.match(
      await lbctl(h1, 'explain', 'db'),
      /withheld .*isp: .*not match service_selector "expose=internet" \(\/etc\/lbd\.toml:\d+\)/,
    );
    assert.match(await lbctl(h1, 'explain', 'web'), /affinity +sessionAffinity ClientIP .*ports/);
    const { stdout } = await lab.command(h2, 'lbd', ['check']);
    assert.match(stdout, /tor .*not .*node_selector "rack=7"/);
  });

  test('no request is lost when the labels move to another node', async () => {
    const loads = await Promise.all(
      [WEB, DB].map((ip) => HttpLoad.start(lab.host('client'), ip, REQUESTS_PER_SECOND)),
    );
    await waitFor(() => loads.every(({ requests }) => requests.length > 0), { describe: 'requests' });
    const sinceMs = labTimeMs();
    await label('nodes/h2', { rack: '7', edge: '' });
    await Promise.all([tor.routes.until(AGGREGATE, [h1, h2]), isp.routes.until(WEB, [h1, h2])]);
    await label('nodes/h1', { rack: null, edge: null });
    await Promise.all([tor, isp].map((router) => router.logged(new RegExp(`${h1.ip} .*graceful-shutdown`))));
    await Promise.all([tor.routes.until(AGGREGATE, [h2]), isp.routes.until(WEB, [h2])]);
    const movedAt = labTimeMs();
    await waitFor(async () => (await peersOf(h1)).length === 1, {
      describe: 'h1 to end its session with tor',
    });
    const { sessions } = await waitForPeer(h1, 'isp', ({ advertised }) => advertised.v4 === 0);
    assert.equal(sessions, 1);
    await waitFor(() => loads.every(({ requests }) => requests.some(({ at }) => at > movedAt)), {
      describe: 'later requests',
    });
    // As in a drain, a connection that is open when the router changes its next hop is reset.
    const lost = (await Promise.all(loads.map((load) => load.stop())))
      .flat()
      .filter(({ at, error }) => error !== undefined && !(at < movedAt && /ECONNRESET|EPIPE/.test(error)));
    assert.deepEqual(
      [lost, tor.routes.lossesSince(AGGREGATE, sinceMs), isp.routes.lossesSince(WEB, sinceMs)],
      [[], [], []],
    );
  });

  test('without the API server, a restart keeps the sessions, and a boot uses the saved labels', async () => {
    const lbd = daemons[1] as ServiceManager;
    const sinceMs = labTimeMs();
    await h2.ipBatch([`route add unreachable ${lab.host('api').ip}/32`]);
    await lbd.restart();
    for (const name of ['tor', 'isp'])
      assert.equal((await waitForPeer(h2, name, isUp)).sessions, 0, 'it is the old session');
    assert.deepEqual(
      [tor.routes.lossesSince(AGGREGATE, sinceMs), isp.routes.lossesSince(WEB, sinceMs)],
      [[], []],
    );

    await lbd.stop();
    await Promise.all([tor.routes.until(AGGREGATE, []), isp.routes.until(WEB, [])]);
    await ServiceManager.start(lab.lab, h2, toml(tor.host, isp.host));
    await Promise.all([tor.routes.until(AGGREGATE, [h2]), isp.routes.until(WEB, [h2])]);
    assert.equal((await waitForPeer(h2, 'isp', isUp)).advertised.v4, 1);
  });
});
