import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CILIUM } from '../../../../src/cli/import/cilium.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { fc, runs } from '../../fast-check.ts';
import {
  allLabels,
  importedOf,
  isAnswered,
  isMatch,
  object,
  poolOf,
  routeOf,
  selectorOver,
} from './support/exposure.ts';
import { assertParses, convertDocuments } from './support/imports.ts';

/** Compares imports with a model of Cilium: pkg/l2announcer, and service.go and policies.go of its BGP reconciler. */

const NAMESPACE = 'io.kubernetes.service.namespace';
const NAME = 'io.kubernetes.service.name';
const NODES = allLabels(['rack', 'edge']);
/** With the two labels that Cilium adds. */
const SERVICES = allLabels(['tier'], [NAMESPACE, NAME]);

const resource = (kind: string, name: string, spec: unknown, labels?: Labels) =>
  object('cilium.io/v2', kind, name, spec, labels);
const pool = (serviceSelector: unknown) =>
  resource('CiliumLoadBalancerIPPool', 'p', { blocks: [{ cidr: '10.1.0.0/24' }], serviceSelector });
const ownLabels = ({ [NAMESPACE]: _, [NAME]: __, ...labels }: Labels): Labels => labels;

function run(...documents: readonly unknown[]) {
  const { toml, leftovers } = convertDocuments(CILIUM, documents);
  assertParses(toml);
  return { config: importedOf(toml), text: `${toml}\n${leftovers}`, notes: leftovers };
}

const audience = fc.oneof(fc.constant({}), selectorOver(['tier', NAMESPACE], false));
const services = selectorOver(['tier', 'tier', 'tier', NAMESPACE, NAME], true);
const nodes = selectorOver(['rack', 'edge'], true);

test("imported BGP routes are a subset of Cilium's, with the same communities and the highest preference", async () => {
  const advert = fc.record({
    group: fc.constantFrom('x', 'y'),
    selector: services,
    standard: fc.subarray(['1:1', '1:2', '1:3'], { maxLength: 2 }),
    localPreference: fc.constantFrom(0, 10, 20),
  });
  const cluster = fc.record({
    nodeSelector: nodes,
    advertisements: selectorOver(['group'], true),
    afi: fc.constantFrom('ipv4', 'ipv4', 'ipv4', 'ipv6'),
  });
  let compared = 0;
  const property = fc.property(
    audience,
    fc.array(advert, { maxLength: 4 }),
    fc.array(cluster, { minLength: 1, maxLength: 2 }),
    (allowed, adverts, clusters) => {
      const { config, text, notes } = run(
        pool(allowed),
        ...adverts.map(({ group, selector, standard, localPreference }, index) => {
          const attributes = { communities: standard.length === 0 ? null : { standard }, localPreference };
          const element = {
            advertisementType: 'Service',
            service: { addresses: ['LoadBalancerIP'] },
            selector,
            attributes,
          };
          return resource('CiliumBGPAdvertisement', `a${index}`, { advertisements: [element] }, { group });
        }),
        ...clusters.flatMap(({ nodeSelector, advertisements, afi }, index) => {
          const name = `r${index}`;
          const peers = [{ name, peerASN: 1, peerAddress: `192.0.2.${index + 1}`, peerConfigRef: { name } }];
          return [
            resource('CiliumBGPClusterConfig', name, {
              nodeSelector,
              bgpInstances: [{ localASN: 1, peers }],
            }),
            resource('CiliumBGPPeerConfig', name, { families: [{ afi, safi: 'unicast', advertisements }] }),
          ];
        }),
      );
      const isExact = !/it is left out|withheld|at most one/.test(notes);
      for (const [index, { nodeSelector, advertisements, afi }] of clusters.entries()) {
        for (const [node, service] of NODES.flatMap((one) =>
          SERVICES.map((other) => [one, other] as const),
        )) {
          if (!isMatch(allowed, service)) continue;
          const isOwn =
            isMatch(nodeSelector, node) &&
            clusters.filter((each) => isMatch(each.nodeSelector, node)).length === 1;
          const selected = adverts.filter(
            ({ group, selector }) =>
              isOwn && afi === 'ipv4' && isMatch(advertisements, { group }) && isMatch(selector, service),
          );
          const got = routeOf(config, 'p', `r${index}`, node, ownLabels(service));
          if (got === undefined && (!isExact || selected.length === 0)) continue;
          compared++;
          assert.ok(got !== undefined && selected.length > 0, text);
          assert.deepEqual(
            got.communities,
            [...new Set(selected.flatMap(({ standard }) => standard))].sort(),
            text,
          );
          if (isExact)
            assert.equal(got.localPref ?? 0, Math.max(...selected.map((each) => each.localPreference)), text);
        }
      }
    },
  );
  await fc.assert(property, { numRuns: runs(750) });
  assert.ok(compared > 500, `${compared} routes were compared`);
});

test("layer 2 VIPs are announced only where Cilium's policies announce them", async () => {
  const policy = fc.record({
    nodeSelector: nodes,
    serviceSelector: services,
    interfaces: fc.subarray(['^eth[01]$', '^eth[0-9]+', '^bond.$']),
    loadBalancerIPs: fc.constantFrom(true, true, true, false),
  });
  let compared = 0;
  const property = fc.property(audience, fc.array(policy, { maxLength: 3 }), (allowed, policies) => {
    const { config, text, notes } = run(
      pool(allowed),
      ...policies.map((spec, index) => resource('CiliumL2AnnouncementPolicy', `l${index}`, spec)),
      { kind: 'Service', metadata: { name: 'without-address' } },
    );
    const table = poolOf(config, 'p');
    const isExact = !/partly|node_interfaces|by name|differ in their namespaces/.test(notes);
    for (const [node, service] of NODES.flatMap((one) => SERVICES.map((other) => [one, other] as const))) {
      const applying = policies.filter(
        (each) =>
          each.loadBalancerIPs &&
          isMatch(allowed, service) &&
          isMatch(each.nodeSelector, node) &&
          isMatch(each.serviceSelector, service),
      );
      for (const nic of ['eth0', 'eth22', 'bond0', 'ens3']) {
        const wanted = applying.some(
          ({ interfaces }) =>
            interfaces.length === 0 || interfaces.some((each) => new RegExp(each).test(nic)),
        );
        const got = isAnswered(table, node, nic, service[NAMESPACE] ?? '', ownLabels(service));
        if (got) compared++;
        if ((got || isExact) && got !== wanted)
          assert.fail(`${JSON.stringify([node, service, nic, got])}\n${text}`);
      }
    }
  });
  await fc.assert(property, { numRuns: runs(300) });
  assert.ok(compared > 500, `${compared} answers were compared`);
});
