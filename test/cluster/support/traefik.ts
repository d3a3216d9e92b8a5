import { readFileSync } from 'node:fs';
import { load } from 'js-yaml';
import { blocksOf } from '../../unit/docs/pages.ts';
import type { RealCluster } from './real-cluster.ts';

/** Installs Traefik with the values of docs/ingress.md. A value that the guide lacks has the default of Traefik's Helm chart. */

type Values = {
  readonly deployment?: { readonly kind?: string; readonly lifecycle?: object };
  readonly providers?: { readonly kubernetesGateway?: { readonly enabled?: boolean } };
  readonly service?: { readonly annotations?: object; readonly spec?: object };
};

const GUIDE = readFileSync(new URL('../../../docs/ingress.md', import.meta.url), 'utf8');
const BLOCKS = blocksOf(GUIDE.slice(GUIDE.indexOf('## Traefik')));
const VALUES = load(BLOCKS.find(({ language }) => language === 'yaml')?.text ?? '') as Values;

const GATEWAY_GROUP = 'gateway.networking.k8s.io';
const GATEWAY_API = `${GATEWAY_GROUP}/v1`;
const PORT = 8000;
const metadata = { name: 'traefik' };

/**
 * Resolves when Traefik's pods are ready. They route the host `gateway.test` to `backend` by an HTTPRoute, which adds the header
 * `Route`, and all other hosts by an Ingress.
 */
export async function installTraefik(cluster: RealCluster, backend: string): Promise<void> {
  const { deployment: { kind = 'Deployment', lifecycle } = {}, providers, service } = VALUES;
  const hasGateway = providers?.kubernetesGateway?.enabled === true;
  await cluster.apply(...gatewayDefinitions());
  await cluster.kubectl('wait --for=condition=Established customresourcedefinition --all');
  await cluster.apply(
    ...permissions(),
    workload(kind, lifecycle, hasGateway),
    {
      apiVersion: 'v1',
      kind: 'Service',
      metadata: { ...metadata, annotations: service?.annotations },
      spec: {
        type: 'LoadBalancer',
        selector: { app: 'traefik' },
        ports: [{ port: 80, targetPort: PORT }],
        ...service?.spec,
      },
    },
    ...(hasGateway ? gateway() : []),
    ...routes(backend),
  );
  await cluster.kubectl(`rollout status ${kind} traefik`);
}

function workload(kind: string, lifecycle: object | undefined, hasGateway: boolean): object {
  const labels = { app: 'traefik' };
  const gatewayFlags = [
    '--providers.kubernetesGateway.statusAddress.service.namespace=default',
    '--providers.kubernetesGateway.statusAddress.service.name=traefik',
  ];
  const container = {
    name: 'traefik',
    image: 'traefik:3',
    args: [
      '--global.checkNewVersion=false',
      `--entryPoints.web.address=:${PORT}`,
      '--providers.kubernetesIngress.ingressEndpoint.publishedService=default/traefik',
      ...(hasGateway ? gatewayFlags : []),
    ],
    // The chart probes /ping after a delay. On a busy machine, that could pass before the routes are loaded.
    readinessProbe: { httpGet: { path: '/', port: PORT }, periodSeconds: 1, timeoutSeconds: 30 },
    lifecycle,
  };
  const strategy = { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } };
  return {
    apiVersion: 'apps/v1',
    kind,
    metadata,
    spec: {
      selector: { matchLabels: labels },
      [kind === 'DaemonSet' ? 'updateStrategy' : 'strategy']: strategy,
      template: { metadata: { labels }, spec: { serviceAccountName: 'traefik', containers: [container] } },
    },
  };
}

function permissions(): readonly object[] {
  const apiGroup = 'rbac.authorization.k8s.io';
  return [
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata },
    {
      apiVersion: `${apiGroup}/v1`,
      kind: 'ClusterRoleBinding',
      metadata,
      roleRef: { apiGroup, kind: 'ClusterRole', name: 'cluster-admin' },
      subjects: [{ kind: 'ServiceAccount', namespace: 'default', name: 'traefik' }],
    },
  ];
}

function gateway(): readonly object[] {
  const listeners = [{ name: 'web', protocol: 'HTTP', port: PORT }];
  const controllerName = 'traefik.io/gateway-controller';
  return [
    { apiVersion: GATEWAY_API, kind: 'GatewayClass', metadata, spec: { controllerName } },
    { apiVersion: GATEWAY_API, kind: 'Gateway', metadata, spec: { gatewayClassName: 'traefik', listeners } },
  ];
}

function routes(name: string): readonly object[] {
  const defaultBackend = { service: { name, port: { number: 80 } } };
  const rule = {
    matches: [{ path: { type: 'PathPrefix', value: '/' } }],
    filters: [
      {
        type: 'ResponseHeaderModifier',
        responseHeaderModifier: { set: [{ name: 'Route', value: 'gateway' }] },
      },
    ],
    backendRefs: [{ name, port: 80 }],
  };
  const spec = { parentRefs: [{ name: 'traefik' }], hostnames: ['gateway.test'], rules: [rule] };
  return [
    { apiVersion: 'networking.k8s.io/v1', kind: 'Ingress', metadata, spec: { defaultBackend } },
    { apiVersion: GATEWAY_API, kind: 'HTTPRoute', metadata, spec },
  ];
}

/** The kinds that Traefik 3.7 watches, without their schemas and defaults. */
function gatewayDefinitions(): readonly object[] {
  const plurals = {
    GatewayClass: 'gatewayclasses',
    Gateway: 'gateways',
    HTTPRoute: 'httproutes',
    GRPCRoute: 'grpcroutes',
    TLSRoute: 'tlsroutes',
    BackendTLSPolicy: 'backendtlspolicies',
    ReferenceGrant: 'referencegrants',
  };
  const version = {
    served: true,
    storage: true,
    subresources: { status: {} },
    schema: { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } },
  };
  return Object.entries(plurals).map(([kind, plural]) => ({
    apiVersion: 'apiextensions.k8s.io/v1',
    kind: 'CustomResourceDefinition',
    metadata: {
      name: `${plural}.${GATEWAY_GROUP}`,
      annotations: { 'api-approved.kubernetes.io': 'unapproved' },
    },
    spec: {
      group: GATEWAY_GROUP,
      names: { kind, plural },
      scope: kind === 'GatewayClass' ? 'Cluster' : 'Namespaced',
      versions: [{ ...version, name: kind === 'ReferenceGrant' ? 'v1beta1' : 'v1' }],
    },
  }));
}
