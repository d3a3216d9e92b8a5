/** Writes the model's objects to the API server, in place of users, kubelet and the EndpointSlice controller. */

import type { Family } from '../../../src/lib/ip.ts';
import type { LabApi, ServiceObject } from '../../support/lab/lab-api.ts';
import {
  dnsIp,
  FAMILIES,
  nodeIp,
  POD_PORT,
  podCidr,
  podIp,
  poolOf,
  SOURCE_RANGES,
} from '../plan/addresses.ts';
import type { Model, Pod } from '../plan/model.ts';
import { listOf, type ServiceSettings } from '../plan/settings.ts';
import { SERVICE_NAMES } from '../plan/steps.ts';
import { sharedToml } from './configuration.ts';

const PATHS = {
  Service: '/api/v1/namespaces/default/services',
  Pod: '/api/v1/namespaces/default/pods',
  Node: '/api/v1/nodes',
  ConfigMap: '/api/v1/namespaces/kube-system/configmaps',
  EndpointSlice: '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices',
};
const SYSTEM_SLICES = PATHS.EndpointSlice.replace('default', 'kube-system');
const MERGE = 'application/merge-patch+json';

type Fields = { readonly metadata?: object; readonly [field: string]: unknown };

export class Kubernetes {
  readonly #api: LabApi;
  readonly #model: Model;

  constructor(api: LabApi, model: Model) {
    this.#api = api;
    this.#model = model;
  }

  async services(): Promise<readonly ServiceObject[]> {
    const { body } = await this.#api.expect('GET', PATHS.Service);
    return (body['items'] as ServiceObject[]).filter(({ metadata }) =>
      this.#model.services.has(metadata.name),
    );
  }

  async writeService(name: string): Promise<void> {
    const settings = this.#model.service(name);
    const { type, policy = 'Cluster', dual, ranges } = settings;
    const old = (await this.services()).find(({ metadata }) => metadata.name === name);
    await this.#write('Service', name, {
      metadata: { annotations: annotationsOf(settings) },
      spec: {
        type: type ?? 'LoadBalancer',
        selector: { app: name },
        ports: this.#ports(name).map((port) => ({ ...port, targetPort: POD_PORT })),
        externalTrafficPolicy: type === 'ClusterIP' ? undefined : policy,
        ipFamilyPolicy: dual ? 'RequireDualStack' : 'SingleStack',
        ipFamilies: dual ? ['IPv4', 'IPv6'] : ['IPv4'],
        loadBalancerSourceRanges:
          ranges && !type ? listOf(ranges).flatMap((each) => SOURCE_RANGES[each]) : undefined,
        ...(old && !dual && { clusterIPs: [old.spec['clusterIP']] }),
      },
    });
    await this.#writeEndpoints(name);
  }

  /** For a change of a Node's readiness. It includes the DNS pods, which lbd's forwarding test needs as a second namespace. */
  async writeAllEndpoints(): Promise<void> {
    for (const name of this.#model.services.keys()) await this.#writeEndpoints(name);
    const pods = this.#model.hosts.map(({ name, node }) => ({
      host: name,
      state: node.notReady ? 'unready' : 'ready',
    }));
    const ports = [{ name: 'dns-tcp', protocol: 'TCP' }];
    for (const family of FAMILIES) {
      const slice = sliceOf('kube-dns', family, ports, pods, (host) => dnsIp(host, family));
      await this.#write('EndpointSlice', `kube-dns-${family}`, slice, SYSTEM_SLICES);
    }
  }

  async #writeEndpoints(service: string): Promise<void> {
    await this.#writeSlice(service, 'v4');
    if (this.#model.service(service).dual) await this.#writeSlice(service, 'v6');
    else await this.#api.request('DELETE', `${PATHS.EndpointSlice}/${service}-v6`);
  }

  async deleteService(name: string): Promise<void> {
    await this.#api.deleteService(name);
    for (const family of FAMILIES)
      await this.#api.request('DELETE', `${PATHS.EndpointSlice}/${name}-${family}`);
  }

  async writeNode(name: string, bootId: string): Promise<void> {
    if (this.#model.hasFault('delete-node', name)) {
      await this.#api.request('DELETE', `${PATHS.Node}/${name}`);
      return;
    }
    const { edge, fast, excluded, cordoned, noNetwork, notReady } = this.#model.host(name).node;
    const podCIDRs = FAMILIES.map((family) => podCidr(name, family));
    await this.#write('Node', name, {
      metadata: {
        labels: { edge, fast, 'node.kubernetes.io/exclude-from-external-load-balancers': excluded },
      },
      spec: { podCIDR: podCIDRs[0], podCIDRs, unschedulable: Boolean(cordoned) },
      status: {
        addresses: FAMILIES.map((family) => ({ type: 'InternalIP', address: nodeIp(name, family) })),
        conditions: [
          { type: 'Ready', status: notReady ? 'Unknown' : 'True' },
          { type: 'NetworkUnavailable', status: noNetwork ? 'True' : 'False' },
        ],
        nodeInfo: { bootID: bootId },
      },
    });
  }

  /** Egress IPs apply only to endpoints that a Pod object confirms. */
  async writePods(host: string): Promise<void> {
    for (const service of SERVICE_NAMES)
      await this.#write('Pod', `${service}-${host}`, {
        spec: { nodeName: host, containers: [{ name: 'agent', image: 'agent' }] },
        status: {
          phase: 'Running',
          podIPs: FAMILIES.map((family) => ({ ip: podIp(host, service, family) })),
        },
      });
  }

  async writeConfigMap(): Promise<void> {
    if (this.#model.hasConfigMap)
      await this.#write('ConfigMap', 'lbd', { data: { 'lbd.toml': sharedToml(this.#model.config) } });
  }

  #ports(service: string) {
    return this.#model
      .ports(service)
      .map((each) => ({ ...each, name: `${each.protocol.toLowerCase()}-${each.port}` }));
  }

  #writeSlice(service: string, family: Family): Promise<void> {
    const ipOn = (host: string) => podIp(host, service, family);
    const slice = sliceOf(service, family, this.#ports(service), this.#model.pods(service), ipOn);
    return this.#write('EndpointSlice', `${service}-${family}`, slice);
  }

  /** Creates or patches the object. An undefined field is removed. */
  async #write(
    kind: keyof typeof PATHS,
    name: string,
    { status, ...fields }: Fields,
    collection = PATHS[kind],
  ): Promise<void> {
    const path = `${collection}/${name}`;
    const object = { apiVersion: 'v1', kind, ...fields, metadata: { name, ...fields.metadata } };
    const patch = JSON.parse(JSON.stringify(object, (_, value) => value ?? null));
    const { code, body } = await this.#api.request('PATCH', path, patch, MERGE);
    if (code === 404) await this.#api.expect('POST', collection, object);
    else if (code >= 400) throw new Error(`PATCH ${path}: ${code} ${body['message']}`);
    if (status !== undefined) await this.#api.expect('PATCH', `${path}/status`, { status }, MERGE);
  }
}

function sliceOf(
  service: string,
  family: Family,
  ports: readonly object[],
  pods: readonly Pod[],
  ipOn: (host: string) => string,
): Fields {
  return {
    apiVersion: 'discovery.k8s.io/v1',
    metadata: {
      labels: {
        'kubernetes.io/service-name': service,
        'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
      },
    },
    addressType: `IP${family}`,
    ports: ports.map((port) => ({ ...port, port: POD_PORT })),
    endpoints: pods.map(({ host, state }) => ({
      addresses: [ipOn(host)],
      nodeName: host,
      conditions: {
        ready: state === 'ready',
        serving: state !== 'unready',
        terminating: state === 'terminating',
      },
    })),
  };
}

function annotationsOf(settings: ServiceSettings) {
  return {
    'lbd.io/pool': settings.ip ? poolOf(settings.ip) : settings.pool,
    'lbd.io/addresses': settings.ip,
    'lbd.io/sharing-key': settings.key,
    'lbd.io/spread': settings.spread,
    'lbd.io/egress': settings.egress,
    'lbd.io/node-selector': settings.select,
    'lbd.io/prefer-nodes': settings.prefer,
  };
}
