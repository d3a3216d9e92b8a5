import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { ANCHOR_IP } from '../../../src/iface/programming/anchor.ts';
import { addCiliumLink, assertMovesWithoutGap } from '../../support/cilium-lab.ts';
import { listAddresses, misled } from '../../support/node-address-models.ts';
import { held, onNic, POOL, Scenario, SKIP, shown } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** More than one batch of requests to the kernel. */
const VIPS = Array.from({ length: 70 }, (_, index) => `10.77.0.${100 + index}`);

/** No Cilium runs here: the lab has its link, and models of how it and other programs pick the node's address. */
describe('beside Cilium', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(async () => {
    await scenario.host.run(['ip', 'link', 'delete', 'cilium_host'], { mayFail: true });
    await scenario.reset();
  });
  after(() => scenario?.close());

  test('IPv4 VIPs leave the anchor without a gap when Cilium is installed', async () => {
    const { host } = scenario;
    // Permanent addresses: an anchor that lbd forgets to remove does not expire.
    await Promise.all(VIPS.map((_, index) => scenario.api.createService({ name: `web-${index}` })));
    await scenario.startLbd({ toml: '[local]\nlifetime = 0', pool: [`${VIPS[0]}-${VIPS.at(-1)}`] });
    await waitFor(async () => (await scenario.tagged()).length === VIPS.length, { describe: 'all VIPs' });
    assert.deepEqual(misled(await listAddresses(host), host.ip), { ciliumFirst: ANCHOR_IP });
    await assertMovesWithoutGap(host, VIPS, () => addCiliumLink(host));
    await scenario.ping('10.77.0.100');
  });

  test('a restart moves the VIPs that it adopts, and after a boot lbd does not wait for the agent', async () => {
    const { host } = scenario;
    const { lbd: first, ip } = await scenario.startWithService();
    await first.stop('SIGKILL');
    await addCiliumLink(host);
    const { stdout: found } = await scenario.command('lbd', ['check', '--offline']);
    assert.match(found, /WARNING: .*169\.254\.255\.108 .*first .*eth0/);
    await assertMovesWithoutGap(host, [ip], async () => {
      const second = await scenario.startLbd();
      await onNic(host, ANCHOR_IP, false);
      await second.stop('SIGKILL');
    });

    await host.ipBatch(['link delete cilium_host']);
    await host.resetNic();
    await held(await scenario.startLbd(), ip);
    assert.deepEqual(misled(await listAddresses(host), host.ip), {});
    const { stdout } = await scenario.command('lbd', ['check', '--offline']);
    assert.match(stdout, /^Cilium$/m);
    assert.doesNotMatch(stdout, /WARNING: .*cilium/i);
  });

  test('routed VIPs get a bridge because of Cilium, and status says so', async () => {
    await addCiliumLink(scenario.host);
    const { lbd } = await scenario.startWithService({ pool: ['203.0.113.0/28'] });
    const { virtual } = await lbd.status();
    assert.equal(virtual.type, 'bridge');
    assert.match(virtual.note ?? '', /Cilium would open NodePorts/);
  });

  test('check and doctor report IPv6 VIPs, and doctor and explain name Cilium', async () => {
    const { host } = scenario;
    await addCiliumLink(host);
    const spec = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' };
    const { lbd } = await scenario.startWithService({ pool: [...POOL, 'fd77::200-fd77::210'] }, { spec });
    await held(lbd, 'fd77::200');
    assert.equal((await shown(host, 'fd77::200'))?.prefixlen, 128);
    const addresses = await listAddresses(host);
    assert.deepEqual(misled(addresses, host.ip), {});
    // Whether the others pick the VIP depends on the kernel's order. flannel skips it because it is deprecated.
    assert.equal(misled(addresses, host.ip6)['flannelSorted'], undefined);

    const warning = /WARNING.*cilium-agent .*eth0 .*IPv6 VIP/;
    assert.match((await scenario.command('lbd', ['check', '--offline'])).stdout, warning);
    const { stdout } = await scenario.command('lbctl', ['doctor']);
    assert.match(stdout, warning);
    assert.match(stdout, /Cilium in place of kube-proxy/);
    assert.equal(JSON.parse((await lbd.lbctl(['explain', 'web', '--json'])).stdout).proxy, 'cilium');
  });
});
