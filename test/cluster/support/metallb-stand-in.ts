import { fileURLToPath } from 'node:url';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { assignmentOf, type Objects } from '../../support/stand-ins/metallb/election.ts';
import type { Administrator } from './administrator.ts';
import type { SiteService } from './metallb-site.ts';
import type { RealCluster } from './real-cluster.ts';

/** Runs a stand-in for MetalLB's speaker in each node's network, and makes it follow the cluster's objects. It has no webhook. */

const CHART = fileURLToPath(new URL('../../support/stand-ins/metallb/chart', import.meta.url));
const SPEAKER = fileURLToPath(new URL('../../support/stand-ins/metallb/speaker-program.ts', import.meta.url));

const API_PATHS: Readonly<Record<keyof Objects, string>> = {
  nodes: '/api/v1',
  services: '/api/v1',
  endpointslices: '/apis/discovery.k8s.io/v1',
  ipaddresspools: '/apis/metallb.io/v1beta1',
  l2advertisements: '/apis/metallb.io/v1beta1',
  bgpadvertisements: '/apis/metallb.io/v1beta1',
  bgppeers: '/apis/metallb.io/v1beta2',
};
/** Longer than any test, so that no watch has to be resumed. */
const WATCH_TIMEOUT_S = 86_400;

export class MetalLbStandIn {
  readonly #admin: Administrator;
  readonly #speakers = new Map<string, LabProcess>();
  #objects: Objects = {
    nodes: [],
    services: [],
    endpointslices: [],
    ipaddresspools: [],
    l2advertisements: [],
    bgpadvertisements: [],
    bgppeers: [],
  };

  private constructor(admin: Administrator) {
    this.#admin = admin;
  }

  /** Installs the release `metallb`. The speakers exit when it is uninstalled. */
  static async install({ nodes }: RealCluster, admin: Administrator): Promise<MetalLbStandIn> {
    await admin.run(`helm install metallb '${CHART}' -n metallb-system --create-namespace --wait`);
    const standIn = new MetalLbStandIn(admin);
    for (const { name, host, ip } of nodes) {
      const speaker = await host.spawn([process.execPath, SPEAKER, ip]);
      await speaker.waitForLine(/^started$/);
      standIn.#speakers.set(name, speaker);
    }
    await standIn.#follow();
    return standIn;
  }

  get runningSpeakers(): number {
    return [...this.#speakers.values()].filter(({ exited }) => exited === undefined).length;
  }

  /** Writes the Service's status and annotation, as MetalLB's controller does. */
  async allocate({ name, vips }: SiteService, pool: string): Promise<void> {
    const patch = JSON.stringify({
      metadata: { annotations: { 'metallb.io/ip-allocated-from-pool': pool } },
      status: { loadBalancer: { ingress: vips.map((ip) => ({ ip })) } },
    });
    await this.#admin.run(
      `kubectl patch service ${name} --subresource=status --field-manager=controller -p '${patch}'`,
    );
  }

  /** The name of the node whose speaker answers for a layer 2 VIP. */
  ownerOf(vip: string): string | undefined {
    return [...this.#speakers.keys()].find((node) => vip in assignmentOf(node, this.#objects).layer2);
  }

  async #follow(): Promise<void> {
    for (const [resource, path] of Object.entries(API_PATHS))
      await this.#watch(`${path}/${resource}`, (items) => {
        this.#objects = { ...this.#objects, [resource]: items };
        for (const [node, speaker] of this.#speakers)
          speaker.write(`${JSON.stringify(assignmentOf(node, this.#objects))}\n`);
      });
    await this.#watch('/apis/apps/v1/namespaces/metallb-system/daemonsets', (items) => {
      if (items.length === 0) for (const speaker of this.#speakers.values()) speaker.kill();
    });
  }

  async #watch(path: string, onChange: (items: readonly unknown[]) => void): Promise<void> {
    const items = new Map<string, unknown>();
    const watch = await this.#admin.spawn([
      'kubectl',
      'get',
      '--raw',
      `${path}?watch=true&timeoutSeconds=${WATCH_TIMEOUT_S}`,
    ]);
    const onLine = (line: string, stream: string) => {
      if (stream === 'stderr') return console.error(line);
      const { type, object } = JSON.parse(line);
      if (type === 'ERROR') return console.error(line);
      if (type === 'DELETED') items.delete(object.metadata.uid);
      else items.set(object.metadata.uid, object);
      onChange([...items.values()]);
    };
    for (const { text, stream } of watch.lines) onLine(text, stream);
    watch.onLine(onLine);
  }
}
