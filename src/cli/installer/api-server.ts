/** Chooses the API server address for a host's lbd. It must work without kube-proxy, because lbd starts before any pod. */

import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { fullListOf, type RawRecord, recordOf } from '../../kube/raw.ts';
import { LbdError } from '../../lib/errors.ts';
import { formatEndpoint, parseIp } from '../../lib/ip.ts';
import type { CliIo } from '../cli-io.ts';
import { parseServer } from '../setup/access.ts';
import { inClusterServer } from './pod-api.ts';
import { HOST_ROOT } from './pod-state.ts';

/** Where kubeadm and Kubespray, k3s, RKE2, k0s, MicroK8s and others keep the kubeconfig of kubelet. */
const KUBELET_KUBECONFIGS = [
  '/etc/kubernetes/kubelet.conf',
  '/var/lib/rancher/k3s/agent/kubelet.kubeconfig',
  '/var/lib/rancher/rke2/agent/kubelet.kubeconfig',
  '/var/lib/k0s/kubelet.conf',
  '/var/snap/microk8s/current/credentials/kubelet.config',
  '/var/lib/kubelet/kubeconfig',
];

/** Parses the value `apiServer`. `clusterIpServer` is the address of the `kubernetes` Service. */
export function givenServer(text: string, clusterIpServer: string): string {
  const parsed = parseServer(text.trim());
  if (!parsed.ok) throw new LbdError('installer.bad-setting', `apiServer: ${parsed.error.problem}`);
  const { hostname } = new URL(parsed.value);
  if (hostname !== new URL(clusterIpServer).hostname && !/^kubernetes\.default(?:\.|$)/.test(hostname))
    return parsed.value;
  const message = `apiServer: expected an address that works without kube-proxy, got ${text}`;
  throw new LbdError('installer.bad-setting', message);
}

/** Returns the server in the newest of these kubeconfigs below `root`. An older one may be left from another distribution. */
export function serverIn(root: string, files: readonly string[] = KUBELET_KUBECONFIGS): string | undefined {
  const [newest] = files
    .map((file) => join(root, file))
    .map((path) => ({ path, stats: statSync(path, { throwIfNoEntry: false }) }))
    .flatMap(({ path, stats }) => (stats?.isFile() ? { path, modifiedMs: stats.mtimeMs } : []))
    .sort((a, b) => b.modifiedMs - a.modifiedMs);
  // Do not load the file as a kubeconfig: it names credentials that the installer has no use for.
  const text = newest === undefined ? '' : readFileSync(newest.path, 'utf8');
  return /^[^#\r\n]*\bserver"?:\s*["']?(https:\/\/[^\s"',]*[^\s"',/])/m.exec(text)?.[1];
}

/** Picks one API server from the EndpointSlice `default/kubernetes`: the host's `current` one while it is listed. */
export function endpointServer(slice: RawRecord | undefined, current: string | undefined): string {
  const port = Number(recordOf(fullListOf(slice?.['ports'])[0])['port']);
  const servers = fullListOf(slice?.['endpoints'])
    .flatMap((endpoint) => parseIp(String(fullListOf(recordOf(endpoint)['addresses'])[0])) ?? [])
    .map((ip) => `https://${formatEndpoint(ip, port)}`);
  const server = servers.find((each) => each === current) ?? servers[0];
  if (server !== undefined) return server;
  throw new LbdError('installer.no-server', "cannot find the API server's address: set the value apiServer");
}

/** The chart's `apiServer`, or else kubelet's server on the host below `root`. */
export function directServer(env: CliIo['env'], root: string): string | undefined {
  const given = env['LBD_API_SERVER'];
  return given ? givenServer(given, inClusterServer(env)) : serverIn(root);
}

/** The server for one of the chart's pods. Only the cluster IP is left for one that does not mount its host's files. */
export function clusterServer(env: CliIo['env'], root = HOST_ROOT): string {
  return directServer(env, root) ?? inClusterServer(env);
}
