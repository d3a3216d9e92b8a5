import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { COMPAT_PROJECTS, type Compat } from '../../../src/lib/compat.ts';
import { macOf } from '../../support/cluster.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { favoured } from '../../support/lab/lab-process.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { BINARY, SKIP, shown } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { waitFor } from '../../support/wait.ts';
import { blocksOf } from '../../unit/docs/pages.ts';

/** Clusters as other load balancers leave them, in which lbd starts with `compat`. */

/** In no host's subnet, so that no address has to be probed. */
const toml = (compat: Compat) => `
kubernetes.compat = ${JSON.stringify(compat)}
[[pool]]
name = "default"
addresses = ["198.18.0.0/28"]
[[pool]]
name = "other"
addresses = ["198.18.1.0/28"]
`;

const SHARED = '198.18.0.5';

const PAGE = readFileSync(new URL('../../../docs/migrating.md', import.meta.url), 'utf8');
/** Answers for an address from the NIC of its host, as a speaker of MetalLB does. */
const SPEAKER = fileURLToPath(new URL('../../support/stand-ins/arp-proxy.ts', import.meta.url));
/** Holds the port of a speaker's memberlist, by UDP and TCP, on the address in its argument. */
const MEMBERLIST = `
const [, ip] = process.argv;
require('node:net').createServer().listen(7946, ip, () =>
  require('node:dgram').createSocket('udp4').bind(7946, ip, () => console.log('listening')));
`;
const METALLB = `apiVersion: v1
kind: List
items:
  - apiVersion: metallb.io/v1beta1
    kind: IPAddressPool
    metadata: { name: lan, namespace: metallb-system }
    spec: { addresses: [10.77.0.100-10.77.0.109] }
  - apiVersion: metallb.io/v1beta1
    kind: L2Advertisement
    metadata: { name: lan, namespace: metallb-system }
    spec: { ipAddressPools: [lan] }
`;

/** The annotations of two Services that share the address `SHARED`, and the class of the project. */
const LEFT: Readonly<Record<Compat[number], readonly [Readonly<Record<string, string>>, string?]>> = {
  metallb: [{ 'metallb.universe.tf/allow-shared-ip': 'k', 'metallb.io/address-pool': 'other' }],
  purelb: [{ 'purelb.io/allow-shared-ip': 'k', 'purelb.io/service-group': 'gone' }, 'purelb.io/purelb'],
  openelb: [{ 'eip.openelb.kubesphere.io/v1alpha1': SHARED }],
  'kube-vip': [{ 'kube-vip.io/loadbalancerIPs': SHARED }, 'kube-vip.io/kube-vip-class'],
  cilium: [{ 'lbipam.cilium.io/sharing-key': 'k' }, 'io.cilium/l2-announcer'],
};

describe('taking over a cluster', { skip: SKIP }, () => {
  let lab: Lab;

  before(async () => {
    lab = await createLab({ hosts: { api: {}, h1: {}, h2: {} } });
    await lab.startApiServer();
  });
  after(() => lab?.[Symbol.asyncDispose]());

  for (const project of IS_TEST_ALL ? COMPAT_PROJECTS : (['kube-vip'] as const))
    test(`of ${project} changes no address, also of Services that share one`, async (context) => {
      const [annotations, loadBalancerClass] = LEFT[project];
      const names = [80, 443].map((port) => `${project}-${port}`);
      const stored = [80, 443].map((port) => {
        const { metadata, spec, ...rest } = storedService(`${project}-${port}`, [SHARED]);
        const ports = [{ name: 'p', port, protocol: 'TCP', targetPort: port }];
        return {
          ...rest,
          metadata: { ...metadata, annotations },
          spec: { ...spec, ports, ...(loadBalancerClass === undefined ? {} : { loadBalancerClass }) },
        };
      });
      await lab.apiServer.load(stored, { checked: false });
      const lbd = await lab.startLbd('h1', { binary: BINARY, toml: toml([project]) });
      context.after(() => lbd.stop());
      // Once lbd has given a new Service an address, it has also decided about all others.
      await lab.api.createService({ name: 'new' });
      assert.deepEqual((await lab.api.waitForAddresses('new')).addresses, ['198.18.0.0']);
      for (const name of names) {
        assert.deepEqual(addressesOf(await lab.api.getService(name)), [SHARED]);
        const { services } = await lbd.status();
        assert.deepEqual(services.find((each) => each.name === `default/${name}`)?.addresses, [SHARED]);
      }
      for (const name of [...names, 'new']) await lab.api.deleteService(name);
    });

  test("by the steps of docs/migrating.md, hosts answer ARP after MetalLB's speakers exit", async (context) => {
    const ip = '10.77.0.105';
    const hosts = [lab.host('h1'), lab.host('h2')] as const;
    const [first] = hosts;
    await first.writeFile('/root/old.yaml', METALLB);
    const [, step = ''] = /^lbctl (import PROJECT old\.yaml) >import\.toml$/m.exec(PAGE) ?? [];
    const args = step.replace('PROJECT', 'metallb').replace('old.yaml', '/root/old.yaml').split(' ');
    const { stdout: imported } = await first.run([...lbdCommand('lbctl', BINARY), ...args]);
    // It ends in the table [gossip], so the lab's own keys can follow.
    const settings = blocksOf(PAGE).find(({ language }) => language === 'toml')?.text ?? '';
    await lab.apiServer.load([storedService('web', [ip])], { checked: false });
    const speakers = await Promise.all(
      hosts.map((host) => host.spawn(favoured([process.execPath, SPEAKER, ip, macOf(host)]))),
    );
    for (const speaker of speakers) await speaker.waitForLine(/answering/);
    const memberlists = await Promise.all(
      hosts.map((host) => host.spawn([process.execPath, '-e', MEMBERLIST, host.ip])),
    );
    for (const memberlist of memberlists) await memberlist.waitForLine(/listening/);
    const seeds = JSON.stringify(hosts.map((host) => host.ip));
    const toml = `${imported}\n${settings}insecure = true\nseeds = ${seeds}\n${PATIENT_TIMERS}\n`;
    const daemons = await Promise.all(hosts.map((host) => lab.startLbd(host, { binary: BINARY, toml })));
    context.after(() => Promise.all(daemons.map((lbd) => lbd.stop())));
    await Promise.any(daemons.map((lbd) => lbd.waitForLog('address.conflict', { ip })));
    const holders = async () => (await Promise.all(hosts.map((host) => shown(host, ip)))).filter(Boolean);
    assert.deepEqual(await holders(), []);
    for (const program of [...speakers, ...memberlists]) program.kill('SIGKILL');
    await waitFor(async () => (await holders()).length === 1, { describe: 'a host that took over' });
    assert.deepEqual(addressesOf(await lab.api.getService('web')), [ip]);
  });
});
