import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { eventually, hasEvent, onlyOn } from '../../support/cluster-waits.ts';
import { setEndpoints } from '../../support/endpoints.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { explainedMember, explanationOf, findProblem, waitForProblem } from '../../support/outcomes.ts';
import { addressOf, held, inState, onNic, Scenario, SKIP, shown, VIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const LOCAL = { externalTrafficPolicy: 'Local' } as const;
const NO_ENDPOINT = /Local.* no node .*endpoint/;

/** Which host has the address of a Service with externalTrafficPolicy Local, and how status and Events report it. */
describe('externalTrafficPolicy among three hosts', { skip: SKIP }, () => {
  let cluster: Cluster;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      pool: ['10.77.0.200-10.77.0.220', 'fd77::200-fd77::220'],
    });
    [h1, h2, h3] = cluster.hosts as [LabHost, LabHost, LabHost];
    await Promise.all([cluster.startAll(), cluster.startWebServers()]);
  });
  after(() => cluster?.close());

  /** Every distinct list of addresses that the Service's status has had. */
  function addressesEver(name: string): readonly string[] {
    const all = cluster.lab.api.serviceEvents(name).map(({ object }) => addressesOf(object).join());
    return [...new Set(all.filter((text) => text !== ''))];
  }

  test('Local: requests of a client follow the endpoint to another host', async () => {
    await setEndpoints(cluster.lab.api, 'follow', [h1]);
    const { ip, owner } = await cluster.serve({ name: 'follow', spec: LOCAL });
    assert.equal(owner, h1);
    const clients = await cluster.watch(ip, { probeMs: 50, pingMs: 5 });
    const fromMs = labTimeMs();
    for (const to of [h2, h3, h1]) {
      await cluster.settled();
      await setEndpoints(cluster.lab.api, 'follow', [to]);
      await onlyOn(cluster, ip, to);
      await eventually(`${to.name} to answer requests`, async () => {
        assert.equal((await cluster.client.run(['curl', '-sf', `http://${ip}/`])).stdout, to.name);
      });
    }
    assert.deepEqual((await clients.stop(fromMs)).losses, []);
    assert.deepEqual(addressesEver('follow'), [ip]);
  });

  test('Local: the host for each VIP depends on the endpoints of the same family', async () => {
    const { api } = cluster.lab;
    const spec = { ...LOCAL, ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' };
    await setEndpoints(api, 'families', [h1], 'IPv4');
    await setEndpoints(api, 'families', [h2], 'IPv6');
    await api.createService({ name: 'families', spec });
    const { addresses } = await api.waitForAddresses('families', { count: 2 });
    const [v4 = '', v6 = ''] = addresses;
    assert.equal(await cluster.ownerOf(v4), h1);
    assert.equal(await cluster.ownerOf(v6), h2);
    await setEndpoints(api, 'families', [h3], 'IPv6');
    assert.equal(await cluster.ownerOf(v6, { but: [h2] }), h3);
    await onNic(h2, v6, false);
    assert.deepEqual(await cluster.holders(v4), [h1]);
  });

  test('Local: endpoints that are terminating but still serving are used only when there are no others', async () => {
    const { api } = cluster.lab;
    await setEndpoints(api, 'ending', [{ host: h1, state: 'terminating' }, h2]);
    const { ip, owner } = await cluster.serve({ name: 'ending', spec: LOCAL });
    assert.equal(owner, h2);
    await setEndpoints(api, 'ending', [
      { host: h1, state: 'terminating' },
      { host: h2, state: 'not-ready' },
    ]);
    assert.equal(await cluster.ownerOf(ip, { but: [h2] }), h1);
    await setEndpoints(api, 'ending', [{ host: h1, state: 'terminating' }, h3]);
    assert.equal(await cluster.ownerOf(ip, { but: [h1, h2] }), h3);
  });

  test('Local: no host announces the VIP without an endpoint, and status, explain and an Event say so', async () => {
    const { api } = cluster.lab;
    await setEndpoints(api, 'bare', [h1]);
    const { ip } = await cluster.serve({ name: 'bare', spec: LOCAL });
    await setEndpoints(api, 'bare', [{ host: h1, state: 'not-ready' }]);
    await onNic(h1, ip, false);
    assert.deepEqual(await cluster.holders(ip), []);
    for (const host of cluster.hosts) {
      const lbd = cluster.lbd(host);
      await waitForProblem(lbd, 'address-unowned', { address: ip, detail: NO_ENDPOINT });
      const status = await lbd.status();
      const service = status.services.find(({ name }) => name === 'default/bare');
      assert.equal(service?.state, 'allocated');
      assert.match(service?.reason ?? '', NO_ENDPOINT);
      assert.match((await explanationOf(lbd, 'bare')).services[0]?.reason ?? '', NO_ENDPOINT);
      const { role, reason } = await explainedMember(lbd, 'bare', 'h2');
      assert.equal(role, 'ineligible');
      assert.match(reason, /h2 .*no ready endpoint/);
    }
    assert.match(await hasEvent(api, 'bare', 'NoEligibleHost'), NO_ENDPOINT);
    // An endpoint on a node without lbd does not help, and an Event names that node.
    await setEndpoints(api, 'bare', [cluster.client]);
    const elsewhere = /^NoEligibleHost: .*endpoints .* client\b/;
    await waitFor(async () => (await api.eventsOf('bare')).some((text) => elsewhere.test(text)), {
      describe: 'an Event that names the node',
    });
    await setEndpoints(api, 'bare', [h2]);
    assert.equal(await cluster.ownerOf(ip), h2);
    assert.deepEqual(addressesEver('bare'), [ip]);
  });

  test('Local: a newer Service that shares a VIP does not take it away from the older one', async () => {
    const { api } = cluster.lab;
    const sharing = { annotations: { 'lbd.io/sharing-key': 'one' }, spec: LOCAL };
    const spec = (port: number) => ({ ...LOCAL, ports: [{ port }] });
    await setEndpoints(api, 'older', [h1]);
    await setEndpoints(api, 'younger', [h1]);
    const { ip, owner } = await cluster.serve({ name: 'older', ...sharing, spec: spec(80) });
    assert.equal(owner, h1);
    await api.createService({ name: 'younger', ...sharing, spec: spec(81) });
    assert.deepEqual((await api.waitForAddresses('younger')).addresses, [ip]);

    await setEndpoints(api, 'younger', []);
    const unserved = (cause: RegExp) =>
      waitFor(
        async () =>
          (await api.eventsOf('younger')).some(
            (text) => text.startsWith(`NoEligibleHost: ${ip} `) && cause.test(text),
          ),
        { describe: `an Event like ${cause}` },
      );
    await unserved(NO_ENDPOINT);
    assert.deepEqual(await cluster.holders(ip), [h1]);
    await setEndpoints(api, 'younger', [h2]);
    await unserved(/Local.* endpoints .* h2, but/);
    assert.deepEqual(await cluster.holders(ip), [h1]);
    await eventually('h3 to know the states of both', async () => {
      const { services } = await cluster.lbd(h3).status();
      const stateOf = (name: string) => services.find((one) => one.name === `default/${name}`)?.state;
      assert.deepEqual([stateOf('older'), stateOf('younger')], ['announced', 'allocated']);
    });
    await setEndpoints(api, 'older', [h1, h2]);
    assert.equal(await cluster.ownerOf(ip, { but: [h1] }), h2, 'the host that has endpoints of both');
  });

  test('a changed policy moves the VIP only if necessary, and the Service keeps its VIP', async () => {
    const { api } = cluster.lab;
    // A host may see the new policy before the latest endpoints.
    await setEndpoints(api, 'change', cluster.hosts);
    const { ip, owner } = await cluster.serve({ name: 'change' });
    const [other, third] = cluster.others(owner) as [LabHost, LabHost];
    const policy = (text: string) => api.patchService('change', { spec: { externalTrafficPolicy: text } });

    await setEndpoints(api, 'change', [other, owner]);
    await policy('Local');
    await eventually(`${third.name} to be ineligible`, async () =>
      assert.equal(await explained(owner, third), 'ineligible'),
    );
    assert.deepEqual(await cluster.holders(ip), [owner], 'an endpoint is where it was');
    await setEndpoints(api, 'change', [third]);
    await onlyOn(cluster, ip, third);

    await policy('Cluster');
    await eventually(`${owner.name} to be eligible`, async () =>
      assert.notEqual(await explained(third, owner), 'ineligible'),
    );
    await setEndpoints(api, 'change', []);
    assert.deepEqual(await cluster.holders(ip), [third], 'nothing moves that may stay');
    await policy('Local');
    await onNic(third, ip, false);
    await policy('Cluster');
    await cluster.ownerOf(ip);
    assert.deepEqual(addressesEver('change'), [ip]);

    async function explained(asked: LabHost, about: LabHost): Promise<string | undefined> {
      return (await explainedMember(cluster.lbd(asked), 'change', about.name)).role;
    }
  });
});

describe('externalTrafficPolicy on a host without gossip', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  test('Local: the host has the VIP while it has an endpoint, and gives the reason when it has none', async () => {
    const { api, host, client } = scenario;
    await setEndpoints(api, 'web', [host]);
    const { lbd, ip } = await scenario.startWithService({}, { spec: LOCAL });
    assert.equal(ip, VIP);
    const cases = [
      [[], NO_ENDPOINT, 'address-without-pods'],
      [[client], /Local.* other nodes: client$/, 'address-not-here'],
    ] as const;
    for (const [endpoints, cause, code] of cases) {
      await setEndpoints(api, 'web', endpoints);
      await onNic(host, ip, false);
      const { reason: expected = '' } = await inState(lbd, ip, 'unserved');
      assert.match(expected, cause);
      await scenario.event('web', new RegExp(`^NoEligibleHost: .*${ip}: ${RegExp.escape(expected)}`));
      const { stdout } = await lbd.lbctl(['explain', ip]);
      assert.ok(stdout.includes(expected), stdout);
      const status = await lbd.status();
      assert.equal(status.services[0]?.reason, expected);
      assert.ok(findProblem(status, code, { address: ip })?.text.includes(expected));
      await setEndpoints(api, 'web', [host]);
      await held(lbd, ip);
    }
    await setEndpoints(api, 'web', []);
    await onNic(host, ip, false);
    await api.patchService('web', { spec: { externalTrafficPolicy: 'Cluster' } });
    await held(lbd, ip);
    assert.equal(addressOf(await lbd.status(), ip)?.reason, undefined);
    assert.ok(await shown(host, ip));
  });
});
