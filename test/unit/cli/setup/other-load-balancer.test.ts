import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client } from '../../../../src/cli/import/api-reader.ts';
import { type OfferOptions, offerImport } from '../../../../src/cli/setup/import-offer.ts';
import { allocatorRemedies } from '../../../../src/cli/setup/old-allocator.ts';
import { Questions } from '../../../../src/cli/setup/questions.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { COMPAT_PROJECTS } from '../../../../src/lib/compat.ts';
import { LbdError } from '../../../../src/lib/errors.ts';
import { buildConfig } from '../../builders/config.ts';
import {
  type ApiObject,
  env,
  INSTALLATIONS,
  METALLB_OBJECTS,
  object,
  speaker,
  workload,
} from '../import/support/objects.ts';
import { testIo } from '../support/test-io.ts';

const server = 'https://127.0.0.1:6443';
const METALLB = clusterOf(...METALLB_OBJECTS);

function clusterOf(...objects: readonly ApiObject[]): Client {
  const pluralOf = ({ kind }: ApiObject) => `${kind.toLowerCase()}s`;
  const groups = objects
    .map(({ apiVersion }) => apiVersion.split('/'))
    .map(([name, version]) => ({ name, versions: [{ version }] }));
  const resources = objects.map((each) => ({ name: pluralOf(each), kind: each.kind }));
  return {
    async request({ path }) {
      if (path.includes('/configmaps/'))
        return objects.find(({ metadata }) =>
          path.endsWith(`/${metadata.namespace}/configmaps/${metadata.name}`),
        );
      // One document serves for both discovery and lists.
      return { groups, resources, items: objects.filter((each) => path.includes(`/${pluralOf(each)}?`)) };
    },
  };
}

/** There is a terminal only with `typed`. */
async function offer(client: Client, options: OfferOptions & { yes?: true; typed?: string } = {}) {
  const { yes = false, typed } = options;
  const io = { ...testIo(), ...(typed !== undefined && { prompt: async () => typed }) };
  const imported = await offerImport({ client, server }, buildConfig(), options, new Questions(io, yes), io);
  return { ...imported, output: io.stdout() + io.stderr() };
}

test('--yes imports each load balancer as a valid configuration with compat', async () => {
  for (const name of COMPAT_PROJECTS) {
    const { text = '' } = await offer(clusterOf(...INSTALLATIONS[name]), { yes: true });
    const parsed = parseConfig(text, name, { hostName: 'h1' });
    assert.deepEqual(parsed.ok ? parsed.value.config.kubernetes.compat : parsed.error, [name]);
  }
});

test('Cilium as a CNI and kube-vip for the control plane are not mentioned', async () => {
  const kubeVip = workload('DaemonSet', 'edge/vip', { image: 'kube-vip', env: env({ cp_enable: 'true' }) });
  assert.deepEqual(await offer(clusterOf(...INSTALLATIONS.cilium.slice(0, 2), kubeVip)), { output: '' });
});

test('a kube-vip with svc_enable gets a warning, unless it is imported or has its own class', async () => {
  const kubeVip = (settings = {}) =>
    workload('DaemonSet', 'edge/vip', { image: 'kube-vip', env: env({ svc_enable: 'true', ...settings }) });
  const outputWith = async (...objects: ApiObject[]) =>
    (await offer(clusterOf(...objects), { yes: true })).output;
  const warning = /warning: kube-vip \(DaemonSet vip\) has svc_enable/;
  assert.match(await outputWith(kubeVip()), warning);
  assert.match(await outputWith(kubeVip(), ...METALLB_OBJECTS), warning);
  assert.doesNotMatch(await outputWith(kubeVip(), ...INSTALLATIONS['kube-vip']), warning);
  assert.equal(await outputWith(kubeVip({ lb_class_only: 'true' })), '');
});

test('Enter, yes and the name accept the offer; no and --addresses give a warning', async () => {
  for (const typed of ['', 'y', 'MetalLB']) assert.equal((await offer(METALLB, { typed })).name, 'metallb');
  for (const options of [{ typed: 'n' }, { addresses: '10.0.0.5' }]) {
    const { name, output } = await offer(METALLB, options);
    assert.equal(name, undefined);
    assert.match(output, /warning: MetalLB is not imported/);
  }
});

test('--import must choose between two load balancers, and must name one that is there', async () => {
  const both = clusterOf(...METALLB_OBJECTS, ...INSTALLATIONS.openelb);
  await assert.rejects(offer(both, { yes: true }), /use --import/);
  assert.equal((await offer(both, { import: 'openelb' })).name, 'openelb');
  await assert.rejects(offer(clusterOf(), { import: 'metallb' }), /with pools in this cluster/);
});

test('a load balancer that has its own class, or announces nothing, is imported only on request', async () => {
  const withClass = clusterOf(...METALLB_OBJECTS, speaker({ args: ['--lb-class=example.com/old'] }));
  for (const cluster of [withClass, clusterOf(...METALLB_OBJECTS.slice(0, 1))])
    assert.equal((await offer(cluster, { yes: true })).name, undefined);
  const { text = '', output } = await offer(withClass, { import: 'metallb' });
  assert.match(text, /^load_balancer_class = "example.com\/old"$/m);
  assert.doesNotMatch(output, /lbd\.toml on every host/);
});

test('a cluster that cannot be read is a warning, unless an import was requested', async () => {
  const client = { request: () => Promise.reject(new LbdError('cli.import-failed', 'forbidden')) };
  assert.match((await offer(client)).output, /^warning: .*forbidden/);
  await assert.rejects(offer(client, { import: 'metallb' }), /forbidden/);
});

test('resources with a mistake are not imported, and can be declined', async () => {
  const pool = object('metallb.io/v1beta1', 'IPAddressPool', 'metallb-system/wide', {
    spec: { addresses: ['198.51.100.240/24'] },
  });
  const cluster = clusterOf(...METALLB_OBJECTS, pool);
  await assert.rejects(offer(cluster, { yes: true }), { code: 'cli.import-failed' });
  assert.equal((await offer(cluster, { import: 'no' })).name, undefined);
});

test('allocatorRemedies() names only the Deployment that allocates', async () => {
  const images = {
    metallb: 'quay.io/metallb/controller:v1',
    purelb: 'ghcr.io/purelb/purelb/allocator:v1',
    openelb: 'kubesphere/openelb-controller:v1',
    'kube-vip': 'ghcr.io/kube-vip/kube-vip-cloud-provider:v1',
  };
  const cluster = clusterOf(
    ...Object.entries(images).map(([name, image]) => workload('Deployment', `edge/${name}`, { image })),
    workload('Deployment', 'edge/webhook', { image: images.metallb, args: ['--webhook-mode=onlywebhook'] }),
    workload('Deployment', 'edge/frr', { image: 'quay.io/metallb/frr-k8s:v1' }),
  );
  for (const name of COMPAT_PROJECTS.filter((each) => each in images))
    assert.deepEqual(await allocatorRemedies(cluster, [name]), [
      `kubectl -n edge scale deployment ${name} --replicas=0`,
    ]);
});

test("allocatorRemedies() reconfigures Cilium's operator instead of stopping it", async () => {
  const remediesWith = (mode: string) => {
    const settings = object('v1', 'ConfigMap', 'edge/cilium-config', {
      data: { 'default-lb-service-ipam': mode },
    });
    const operator = workload('Deployment', 'edge/operator', { image: 'quay.io/cilium/operator-generic:v1' });
    return allocatorRemedies(clusterOf(settings, operator, ...INSTALLATIONS.cilium), ['cilium']);
  };
  assert.match((await remediesWith('lbipam')).join(), /defaultLBServiceIPAM to none.*rollout restart/);
  assert.deepEqual(await remediesWith('none'), []);
});
