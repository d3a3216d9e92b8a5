import assert from 'node:assert/strict';
import { basename, join } from 'node:path';
import { load } from 'js-yaml';
import { parse } from 'toml';
import type { ClusterStatus } from '../../../src/daemon/status/cluster/types.ts';
import { INSTALLED } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess, RunOptions, RunResult } from '../../support/lab/lab-process.ts';
import { manualCommands } from '../../support/quick-start.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { textOf } from '../../unit/docs/pages.ts';
import { CLUSTER_TIMEOUT_MS, type Node } from './node.ts';
import { REGISTRY_ADDRESS, type RealCluster, until } from './real-cluster.ts';
import type { Release } from './releases.ts';

/** The administrator's workstation: the lab's client, with kubectl, Helm, skopeo and lbctl, and no access to the nodes. */

const HOME = '/run/lab/administrator';
const BUILD = join(import.meta.dirname, '../../../build');
const ENVIRONMENT = { HOME, KUBECONFIG: `${HOME}/.kube/config`, PATH: `${INSTALLED}:${BUILD}:/usr/bin` };
const INSTALLERS = 'app.kubernetes.io/name=lbd,app.kubernetes.io/component=installer';

const MANUAL = textOf('docs/helm.md');
/** The manual's values.yaml: the image in the registry, and one pool. */
export const MANUAL_VALUES = load(
  /```yaml\n([^`]*)```/.exec(MANUAL)?.[1]?.replace('registry.example', REGISTRY_ADDRESS) ?? '',
) as { readonly image: object; readonly config: { readonly pool: readonly object[] } };

export type Values = { readonly config?: object } & Readonly<Record<string, unknown>>;

export type InstallerPod = {
  readonly name: string;
  readonly createdMs: number;
  /** When it last became ready. Undefined while it is not ready. */
  readonly readyMs: number | undefined;
  readonly containerId: string | undefined;
  readonly restarts: number;
};

export class Administrator {
  /** The namespace of the release. */
  namespace = 'kube-system';
  readonly #host: LabHost;

  private constructor(host: LabHost) {
    this.#host = host;
  }

  static async of({ client, first }: RealCluster): Promise<Administrator> {
    await client.writeFile(`${HOME}/.kube/config`, await first.type('cat /etc/kubernetes/admin.conf'));
    const withoutTls = `[[registry]]\nlocation = "${REGISTRY_ADDRESS}"\ninsecure = true\n`;
    await client.writeFile(`${HOME}/.config/containers/registries.conf`, withoutTls);
    return new Administrator(client);
  }

  /** Runs a line in a shell. Throws if it fails, unless `mayFail`. */
  run(line: string, options?: RunOptions): Promise<RunResult> {
    const defaults = { cwd: HOME, env: ENVIRONMENT, timeoutMs: CLUSTER_TIMEOUT_MS };
    return this.#host.run(['bash', '-eo', 'pipefail', '-c', line], { ...defaults, ...options });
  }

  spawn(argv: readonly string[]): Promise<LabProcess> {
    return this.#host.spawn(argv, { cwd: HOME, env: ENVIRONMENT });
  }

  /** Types `kubectl ARGUMENTS` for the namespace of the release, and resolves with the output. */
  async kubectl(args: string, options?: RunOptions): Promise<string> {
    return (await this.run(`kubectl -n ${this.namespace} ${args}`, options)).stdout;
  }

  /** Types the commands under a heading of docs/helm.md that begin with `start`. Resolves with all that they print. */
  async follow(heading: string, release: Release, start = ''): Promise<string> {
    return this.type(commandsFor(release, heading, start));
  }

  /** Types commands of the manual, with the lab's registry. Resolves with all that they print. */
  async type(manual: readonly string[]): Promise<string> {
    const commands = manual.map((command) =>
      command
        .replaceAll('registry.example', REGISTRY_ADDRESS)
        // The lab's registry has no TLS, and Helm overlooks a chart between two releases.
        .replace(/^helm .*oci:.*/, '$& --plain-http')
        .replace(/^helm (install|upgrade) .*/, '$& --devel'),
    );
    return (await this.run(['exec 2>&1', ...commands].join('\n'))).stdout;
  }

  /** Pushes the image and the chart to the registry. */
  async push(release: Release): Promise<void> {
    await this.follow('Provide the image', release, 'skopeo');
    await this.follow('Provide the image', release, 'helm push');
  }

  /** Writes the manual's values.yaml with these changes, and with timers that a busy machine does not trip. */
  writeValues(values: Values = {}): Promise<void> {
    const config = { ...MANUAL_VALUES.config, gossip: parse(PATIENT_TIMERS), ...values.config };
    return this.#host.writeFile(
      `${HOME}/values.yaml`,
      JSON.stringify({ ...MANUAL_VALUES, ...values, config }),
    );
  }

  /** The installer pods by node, without those that are being deleted. */
  async installers(): Promise<ReadonlyMap<string, InstallerPod>> {
    const { items } = JSON.parse(await this.kubectl(`get pods -l ${INSTALLERS} -o json`)) as { items: Pod[] };
    const current = items.filter(({ metadata }) => metadata.deletionTimestamp === undefined);
    return new Map(current.map((pod) => [pod.spec.nodeName, installerOf(pod)]));
  }

  async podNames(): Promise<readonly string[]> {
    return [...(await this.installers()).values()].map(({ name }) => name).sort();
  }

  installerOn({ name }: Node): Promise<InstallerPod> {
    return until(`an installer pod on ${name}`, async () => (await this.installers()).get(name));
  }

  /** Waits until the log of the node's installer matches. */
  async awaitLog(node: Node, pattern: RegExp): Promise<void> {
    await until(`the installer on ${node.name} to log ${pattern}`, async () =>
      pattern.test(await this.kubectl(`logs ${(await this.installerOn(node)).name}`)),
    );
  }

  async rolledOut(): Promise<void> {
    await this.kubectl('rollout status daemonset/lbd-installer');
  }

  /** The document in the status ConfigMap. */
  async status(): Promise<ClusterStatus> {
    const line = "kubectl -n kube-system get configmap lbd-status -o jsonpath='{.data.status\\.json}'";
    return JSON.parse((await this.run(line)).stdout);
  }

  /** Waits until the status ConfigMap meets the condition. */
  async awaitStatus(describe: string, isMet: (status: ClusterStatus) => boolean): Promise<void> {
    await until(`the status ConfigMap to show ${describe}`, async () => isMet(await this.status()));
  }
}

/** Imports the image into containerd, the manual's way for a cluster without a registry. */
export async function importImage(node: Node, release: Release): Promise<void> {
  const image = basename(release.image);
  await node.upload(release.image, '/root');
  await node.type(
    [...commandsFor({ ...release, image }, 'Provide the image', 'ctr'), `rm ${image}`].join('\n'),
  );
}

/** The manual's commands, with the files of this release. */
function commandsFor({ image, chart, tag }: Release, heading: string, start: string): readonly string[] {
  const commands = manualCommands('helm.md', heading)
    .flat()
    .filter((command) => command.startsWith(start));
  assert.ok(commands.length > 0, `docs/helm.md has no "${start}" under "${heading}"`);
  return commands.map((command) =>
    command
      .replace(/lbd-[\d.]+-image\.tar/, image)
      .replace(/lbd-[\d.]+\.tgz/, chart)
      .replace(/lbd:[\d.]+$/, `lbd:${tag}`),
  );
}

type Pod = {
  readonly metadata: {
    readonly name: string;
    readonly creationTimestamp: string;
    readonly deletionTimestamp?: string;
  };
  readonly spec: { readonly nodeName: string };
  readonly status: {
    readonly conditions?: readonly {
      readonly type: string;
      readonly status: string;
      readonly lastTransitionTime: string;
    }[];
    readonly containerStatuses?: readonly { readonly containerID?: string; readonly restartCount: number }[];
  };
};

function installerOf({ metadata, status }: Pod): InstallerPod {
  const ready = status.conditions?.find(
    (condition) => condition.type === 'Ready' && condition.status === 'True',
  );
  const [container] = status.containerStatuses ?? [];
  return {
    name: metadata.name,
    createdMs: Date.parse(metadata.creationTimestamp),
    readyMs: ready && Date.parse(ready.lastTransitionTime),
    containerId: container?.containerID?.replace('containerd://', ''),
    restarts: container?.restartCount ?? 0,
  };
}
