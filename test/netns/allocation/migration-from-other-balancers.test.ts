import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { COMPAT_PROJECTS, type Compat } from '../../../src/lib/compat.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';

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
    lab = await createLab({ hosts: { api: {}, h1: {} } });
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
});
