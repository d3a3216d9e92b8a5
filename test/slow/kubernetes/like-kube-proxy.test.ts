import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import {
  type Reached,
  SurveyClient,
  startBackend,
  type Target,
} from '../../support/clients/backend-survey.ts';
import { Cluster } from '../../support/cluster.ts';
import { type GeneratedService, generateServices, TARGET_PORTS } from '../../support/generated-services.ts';
import type { ProxyMode } from '../../support/kube-proxy.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { sharesOn } from '../../support/spread-lab.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * Where lbd reproduces what kube-proxy does, the real kube-proxy is the reference: the same clients must get through, to the same backends.
 * `SEED=7` generates other Services.
 */

const SEED = Number(process.env['SEED'] ?? 1);
/** A port has up to four backends, so the chance to miss one is 4 × 0.75^64, or 4 in 10^8. */
const CONNECTIONS = 64;
const HOST_PORT = 22;
const ROUTED = ['203.0.113.0/26', 'fd88::/122'];
const TOML = `[[pool]]\nname = "routed"\naddresses = ${JSON.stringify(ROUTED)}\n`;
const NO_FILTER = '[firewall]\nservice_ports_only = false\n';
const SERVICES = '/api/v1/namespaces/default/services';
const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';

type ServiceTarget = Target & {
  readonly service: GeneratedService;
  readonly nodePort: number;
  readonly count: number;
};
type Result = Reached & { readonly client: SurveyClient; readonly target: ServiceTarget };

const inPod = (host: LabHost) => ['ip', 'netns', 'exec', `pod-${host.name}`];
const isOnH3 = (backend: string) => backend.startsWith('h3:');

for (const [mode, seed] of [
  ['iptables', SEED],
  ['nftables', SEED + 1],
] satisfies [ProxyMode, number][])
  describe(`lbd and kube-proxy in ${mode} mode, SEED=${SEED}`, {
    skip: SKIP || missingPrograms('kube-apiserver', 'etcd', 'kube-proxy'),
  }, () => {
    let cluster: Cluster;
    let h1: LabHost;
    let h2: LabHost;
    let h3: LabHost;
    let services: readonly GeneratedService[];
    let clients: readonly SurveyClient[];
    const targets: ServiceTarget[] = [];
    /** What clients reach while lbd has no rules. */
    let reference: readonly Result[];

    before(async () => {
      cluster = await Cluster.start({
        hosts: 3,
        others: ['stranger'],
        pool: ['10.77.0.150-10.77.0.220', 'fd77::200-fd77::2ff'],
        toml: TOML,
        apiServer: { isReal: true },
      });
      const { hosts, client, lab } = cluster;
      [h1, h2, h3] = [lab.host('h1'), lab.host('h2'), lab.host('h3')];
      const { proxies } = await Nodes.start(hosts, mode);
      for (const host of hosts) {
        await startBackend(host, inPod(host), host.name, TARGET_PORTS);
        await startBackend(host, [], 'host', [HOST_PORT]);
      }
      for (const host of [client, lab.host('stranger')])
        await host.ipBatch(ROUTED.map((network) => routeVia('add', network, h2)));
      await cluster.startAll();
      services = generateServices(seed, { client, node: h1 });
      for (const service of services) targets.push(...(await create(service)));
      // After a start, kube-proxy has rules for all that exists.
      await Promise.all(hosts.map((host) => proxies.restart(host, mode)));
      for (const { ip, service } of targets)
        if (service.kind !== 'Local' && !service.isRouted) await cluster.ownerOf(ip);
      clients = [
        ...[client, lab.host('stranger'), h1, h2].map((host) => new SurveyClient(host.name, host)),
        new SurveyClient('a pod on h1', h1, inPod(h1)),
      ];
    });
    after(() => cluster?.close());

    async function create(service: GeneratedService): Promise<readonly ServiceTarget[]> {
      const { api } = cluster.lab;
      const { name, kind, families, manifest, slices } = service;
      for (const slice of slices) await api.expect('POST', SLICES, slice);
      const { body } = await api.expect('POST', SERVICES, manifest);
      const { addresses } = await api.waitForAddresses(name, { count: families.length });
      if (kind === 'proxy-mode') {
        const status = { loadBalancer: { ingress: addresses.map((ip) => ({ ip, ipMode: 'Proxy' })) } };
        await api.expect('PATCH', `${SERVICES}/${name}/status`, { status }, 'application/merge-patch+json');
      }
      const { ports } = body['spec'] as { readonly ports: readonly Omit<ServiceTarget, 'ip'>[] };
      const count = kind === 'Cluster' ? CONNECTIONS : CONNECTIONS / 4;
      return addresses.flatMap((ip) => ports.map((port) => ({ ...port, ip, service, count })));
    }

    async function survey(all: readonly ServiceTarget[], from = clients): Promise<readonly Result[]> {
      const ofClient = async (client: SurveyClient) => {
        const reached = await client.survey(all);
        // A node connects from the VIP while it is the owner, so whether masquerading changes its address depends on that.
        const isNode = cluster.hosts.some(({ name }) => name === client.name);
        return all.map((target, at) => {
          const { backends, isComplete } = reached[at] ?? assert.fail();
          return {
            client,
            target,
            isComplete,
            backends: isNode ? backends.map((each) => each.replace(' masqueraded', '')) : backends,
          };
        });
      };
      return (await Promise.all(from.map(ofClient))).flat();
    }

    /** Waits until each layer 2 VIP with the policy Cluster is on one of these hosts, and all of them share the active-active ones. */
    async function untilServedBy(hosts: readonly LabHost[]): Promise<void> {
      const vips = new Map(targets.map(({ ip, service }) => [ip, service]));
      for (const [ip, { kind, isSpread, isRouted }] of vips) {
        const isServed = async () => {
          const owner = await cluster.ownerOf(ip);
          return hosts.includes(owner) && (!isSpread || (await sharesOn(owner, ip)).size === hosts.length);
        };
        if (kind === 'Cluster' && !isRouted)
          await waitFor(isServed, { describe: `${hosts.length} hosts to serve ${ip}` });
      }
    }

    /** Surveys again, and fails with the cases in which `isRight` is false. */
    async function compare(isRight: (now: Result, before: Result) => boolean): Promise<void> {
      const differences = (await survey(targets)).flatMap((now, at) => {
        const before = reference[at] ?? assert.fail();
        return isRight(now, before) ? [] : [`${caseOf(now)}: ${outcomeOf(before)} became ${outcomeOf(now)}`];
      });
      assert.deepEqual(differences, []);
    }

    test('with the policy Local, a VIP serves the client if kube-proxy on any node would', async () => {
      const local = targets.filter(({ service }) => service.kind === 'Local');
      const route = (verb: string, host: LabHost) =>
        cluster.client.ipBatch([...new Set(local.map(({ ip }) => routeVia(verb, ip, host)))]);
      const served = new Set<ServiceTarget>();
      for (const host of cluster.hosts) {
        await route('add', host);
        for (const { target, isComplete } of await survey(local, clients.slice(0, 1)))
          if (isComplete) served.add(target);
        await route('delete', host);
      }
      assert.ok(served.size > 0);
      const isServed = async () => {
        const unserved = (await survey([...served], clients.slice(0, 1))).filter(
          ({ isComplete }) => !isComplete,
        );
        assert.ok(unserved.length === 0, unserved.map(caseOf).join('\n'));
        return true;
      };
      await waitFor(isServed, { describe: 'each of these VIPs on such a node' });
    });

    test('kube-proxy alone lets some clients through, by each protocol, and not others', async () => {
      reference = await survey(targets);
      const share = reference.filter(({ isComplete }) => isComplete).length / reference.length;
      assert.ok(share > 0.2 && share < 0.8, `${share} of all cases get through`);
      const protocols = reference.flatMap(({ isComplete, target }) => (isComplete ? [target.protocol] : []));
      assert.deepEqual(new Set(protocols), new Set(['TCP', 'UDP', 'SCTP']));
    });

    test('the port filter closes host ports and NodePorts, and nothing else', async () => {
      const others = targets.flatMap((target) =>
        [HOST_PORT, target.nodePort].map((port) => ({ ...target, port, count: 1 })),
      );
      const open = async () =>
        (await survey(others, clients.slice(0, 1))).filter(({ isComplete }) => isComplete);
      const setFilter = async (isOn: boolean) => {
        for (const host of cluster.hosts) {
          await cluster.lbd(host).reload(`${isOn ? '' : NO_FILTER}${cluster.toml(host)}`);
          await waitFor(async () => ((await listed(host, 'table ip6 lbd-ports')) !== '') === isOn, {
            describe: `the filter on ${host.name}`,
          });
        }
      };
      await setFilter(false);
      const backends = (await open()).flatMap((result) => result.backends);
      assert.ok(backends.includes(`host:${HOST_PORT}`));
      // In nftables mode, only the node's primary address has NodePorts.
      assert.equal(
        backends.some((backend) => !backend.startsWith('host:')),
        mode === 'iptables',
      );
      await setFilter(true);
      assert.deepEqual((await open()).map(caseOf), []);
      await compare(isSame);
    });

    test('active-active VIPs serve the same clients', async () => {
      for (const { name } of services.filter(({ isSpread }) => isSpread))
        await cluster.lab.api.patchService(name, { metadata: { annotations: { 'lbd.io/spread': 'true' } } });
      await untilServedBy(cluster.hosts);
      await compare(isSame);
    });

    test('while h3 is dead, the same clients reach the same backends on the other nodes', async () => {
      // Failovers are not the subject. The drain never completes, because some Services have their only endpoint on h3.
      await cluster.lbd(h3).lbctl(['drain']);
      await untilServedBy([h1, h2]);
      await cluster.lab.segment().disconnect(h3);
      for (const host of [h1, h2])
        await waitFor(async () => (await listed(host, 'table ip6 lbd-dead-nodes')) !== '', {
          describe: `the rules on ${host.name}`,
        });
      await compare((now, before) => {
        const { service, protocol } = now.target;
        if (service.kind !== 'Cluster') return before.isComplete || now.backends.length === 0;
        const backends = before.backends.filter((backend) => !isOnH3(backend));
        // SCTP stays with kube-proxy.
        if (protocol === 'SCTP') return now.backends.every((backend) => backends.includes(backend));
        return now.isComplete === backends.length > 0 && isDeepStrictEqual(now.backends, backends);
      });
    });
  });

/** With the policy Local or session affinity, the backend depends on the node that gets the connection. */
function isSame(now: Result, before: Result): boolean {
  if (now.isComplete !== before.isComplete) return false;
  return now.target.service.kind !== 'Cluster' || isDeepStrictEqual(now.backends, before.backends);
}

function routeVia(verb: string, to: string, { ip, ip6 }: LabHost): string {
  return `route ${verb} ${to} via ${to.includes(':') ? ip6 : ip}`;
}

function caseOf({ client, target: { service, ip, protocol, port } }: Result): string {
  const { loadBalancerSourceRanges: ranges } = service.manifest.spec;
  return `${client.name} to ${service.name} (${service.kind}, ${JSON.stringify(ranges ?? [])}) at ${ip} ${protocol} ${port}`;
}

function outcomeOf({ backends, isComplete }: Reached): string {
  return [...backends, ...(isComplete ? [] : ['no answer'])].join(', ');
}
