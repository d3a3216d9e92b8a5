/** Safety rule 14 for egress: whatever one namespace writes, the plan and the rules for the pods of another stay the same. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { claimIpOf, PORT_BLOCKS } from '../../../../src/election/ownership/port-blocks.ts';
import type { EgressRules, SnatPod } from '../../../../src/features/egress/egress-table.ts';
import { egressFacts, egressStateOf } from '../../../../src/features/egress/facts.ts';
import { Egress, type EgressOptions } from '../../../../src/features/egress/io/egress.ts';
import type { BlockCommand } from '../../../../src/features/egress/port-blocks.ts';
import { endpointSliceItem, serviceItem } from '../../../../src/kube/objects.ts';
import { podItem, podOwners } from '../../../../src/kube/pods.ts';
import { type Ip, prefixContains, prefixOf } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { type Random, seededRandom } from '../../../../src/lib/prng.ts';
import { bootTimeMs } from '../../../../src/sys/clock.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { buildConfig } from '../../builders/config.ts';
import { buildElection, claimOf } from '../../builders/election.ts';
import { buildVipPlan } from '../../builders/vip-plan.ts';

const SEEDS = 150;
const [NIC, POD_LINK] = [2, 5];
const OWN = PORT_BLOCKS.slice(-8);
const SERVER = '198.51.100.1' as Ip;
const VIPS = ['10.0.0.100', '10.0.0.101'] as Ip[];
/** The last one asks for no egress. */
const PODS = ['10.244.1.2', '10.244.1.3', '10.244.1.4'] as Ip[];
const TENANT_PODS = ['10.244.1.100', '10.244.1.101', '10.244.1.102'];
const DELETED = { deletionTimestamp: '2026-01-01T00:00:00Z' };

/** Objects as the API server has them. */
type Objects = { readonly services: object[]; readonly slices: object[]; readonly pods: object[] };

function service(
  namespace: string,
  name: string,
  ip: string,
  ports: readonly number[],
  { year = 2025, spec = {} } = {},
) {
  const creationTimestamp = `${year}-01-01T00:00:00Z`;
  return {
    metadata: { namespace, name, creationTimestamp, annotations: { 'lbd.io/egress': 'true' } },
    spec: { type: 'LoadBalancer', selector: { app: name }, ports: ports.map((port) => ({ port })), ...spec },
    status: { loadBalancer: { ingress: [{ ip }] } },
  };
}

function slice(namespace: string, name: string, ips: readonly string[], metadata = {}) {
  const labels = {
    'kubernetes.io/service-name': name,
    'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
  };
  const endpoints = ips.map((ip) => ({ addresses: [ip], nodeName: 'n1' }));
  return { metadata: { namespace, name, labels, ...metadata }, addressType: 'IPv4', endpoints };
}

function pod(namespace: string, ip: string, { metadata = {}, spec = {}, phase = 'Running' } = {}) {
  return { metadata: { namespace, name: ip, ...metadata }, spec, status: { phase, podIPs: [{ ip }] } };
}

/** Its second Service has a port in a block of the host. */
const SHOP: Objects = {
  services: VIPS.map((ip, index) => service('shop', `s${index}`, ip, [index === 0 ? 80 : (OWN[2] ?? 0)])),
  slices: PODS.slice(0, 2).map((ip, index) => slice('shop', `s${index}`, [ip])),
  pods: PODS.map((ip) => pod('shop', ip)),
};

/** Without the permission for Pods, only slices that the controller leaves alone are harmless: deleted ones. */
function tenantObjects(random: Random, mayListPods: boolean): Objects {
  const some = <Item>(items: readonly Item[], share = 0.5) => items.filter(() => random() < share);
  const names = Array.from({ length: Math.ceil(random() ** 2 * 30) }, (_, index) => `t${index}`);
  const services = names.map((name, index) =>
    service('tenant', name, `10.0.0.${10 + index}`, [80, ...some(PORT_BLOCKS, random())], {
      year: random() < 0.5 ? 2020 : 2030,
      spec: { externalIPs: some([SERVER, ...VIPS, ...PODS]), ...(random() < 0.1 && { selector: {} }) },
    }),
  );
  const slices = names.map((name) => {
    const isDeleted = random() < 0.3;
    const forged = mayListPods || isDeleted ? some([...PODS, SERVER, '10.0.0.1']) : [];
    return slice('tenant', name, [...some(TENANT_PODS), ...forged], isDeleted ? DELETED : {});
  });
  const former = some(PODS).map((ip) =>
    pod('tenant', ip, random() < 0.5 ? { phase: 'Succeeded' } : { metadata: DELETED }),
  );
  return { services, slices, pods: [...TENANT_PODS.map((ip) => pod('tenant', ip)), ...former] };
}

/** Runs egress on a host that owns all VIPs, and returns everything that concerns the namespace `shop`. */
async function outcomeForShop(all: readonly Objects[], mayListPods: boolean) {
  const services = all.flatMap((each) => each.services).flatMap((raw) => serviceItem(raw)?.value ?? []);
  const slices = all
    .flatMap((each) => each.slices)
    .flatMap((raw) => endpointSliceItem(raw, 'n1')?.value ?? []);
  const owners = podOwners(all.flatMap((each) => each.pods).flatMap((raw) => podItem(raw)?.value ?? []));
  const addresses = services.map(({ key, ingress }) => ({
    ip: ingress[0]?.ip as Ip,
    services: [key],
  }));
  const claims = [...addresses.map(({ ip }) => ip), ...OWN.map(claimIpOf)].map((ip) => claimOf(ip, 'h1'));
  const election = buildElection({ claims, now: bootTimeMs() });
  const podNetwork = prefixOf('10.244.1.0' as Ip, 24);
  const updated = Promise.withResolvers<{ rules: EgressRules; pods: readonly SnatPod[] }>();
  const orders: BlockCommand[] = [];
  const reset: Ip[] = [];
  const egress = new Egress({
    config: buildConfig({ host: { node: 'n1' }, egress: { inside: [podNetwork] }, gossip: {} }),
    election: () => election,
    host: () => ({
      nics: [{ ifIndex: NIC, name: 'eth0', up: true, subnets: [prefixOf('10.0.0.0' as Ip, 24)] }],
      selected: { v4: new Set([NIC]), v6: new Set() },
      ownAddresses: new Map([['10.0.0.1', 'eth0']]),
      gateways: new Set(),
    }),
    observed: () => ({ routes: [{ destination: podNetwork, ifIndex: POD_LINK }], links: new Map() }),
    services: () => new Map(services.map((each) => [each.key, each])),
    endpointSlices: () => new Map(slices.map((each) => [`${each.namespace}/${each.name}`, each])),
    endpointsSynced: () => true,
    pods: () => (mayListPods ? owners : 'forbidden'),
    nodes: () => new Map(),
    ebpfProxy: () => undefined,
    probes: { watchHosts() {}, isReachable: () => true },
    submitBlockOrder: (order: BlockCommand) => orders.push(order),
    gossipMeta() {},
    driver: {
      readInherited: async () => ({ pods: [], inside: [], replyHops: [] }),
      update: async (rules: EgressRules, pods: readonly SnatPod[]) => updated.resolve({ rules, pods }),
      close: async () => {},
    },
    resetWrongSourceFlows: async (pods: ReadonlyMap<Ip, Ip>) => reset.push(...pods.keys()),
    logger: SILENT_LOGGER,
    now: bootTimeMs,
  } as unknown as EgressOptions);
  await egress.start();
  egress.apply(buildVipPlan({ addresses }));
  const { rules, pods } = await updated.promise;
  await setImmediate();
  const heard = egressStateOf(gossiped(egressFacts(egress.advertised)));
  const own = services.filter(({ namespace }) => namespace === 'shop');
  const outcome = {
    pods: pods.filter((each) => PODS.includes(each.pod) || VIPS.includes(each.address)),
    rules: {
      ...rules,
      inside: rules.inside.some((network) => prefixContains(network, SERVER)),
      detours: rules.detours?.filter((each) => PODS.includes(each.pod)),
      addresses: rules.addresses.filter(({ ip }) => VIPS.includes(ip)),
      excludedBlocks: rules.excludedBlocks.filter(({ ip }) => VIPS.includes(ip)),
    },
    orders,
    reset: reset.filter((ip) => PODS.includes(ip)),
    status: own.map(egress.explain()),
    statusOnOtherHosts: own.map(({ key }) => heard?.refuses(key)),
    isKnownToOtherHosts: VIPS.every((ip) => heard?.hasAcked(ip) || heard?.hasAcked(VIPS.join())),
  };
  await egress.close();
  return outcome;
}

for (const mayListPods of [true, false])
  test(`no namespace changes the egress of another, ${mayListPods ? 'with' : 'without'} the permission for Pods`, async () => {
    const alone = await outcomeForShop([SHOP], mayListPods);
    assert.deepEqual(
      alone.pods.map(({ address }) => address),
      VIPS,
    );
    assert.deepEqual(alone.rules.detours, [{ pod: PODS[1], block: OWN[2], toBlock: OWN[0] }]);
    for (let seed = 0; seed < SEEDS; seed++) {
      const tenant = tenantObjects(seededRandom(seed), mayListPods);
      assert.deepEqual({ seed, ...(await outcomeForShop([tenant, SHOP], mayListPods)) }, { seed, ...alone });
    }
  });
