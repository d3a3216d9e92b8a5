/** Reads the containers of DaemonSets, Deployments and pods, whose flags and environment hold part of a load balancer's settings. */

import { fullListOf } from '../../kube/raw.ts';
import type { Resource } from './types.ts';
import { isMapping, valueAt } from './warnings.ts';

export type Container = {
  readonly resource: Resource;
  /** The spec of its pod. */
  readonly pod: unknown;
  readonly image: string;
  /** Its variables, and its flags as `--name`. A flag without a value is "true". A value from another object is undefined. */
  readonly settings: ReadonlyMap<string, string | undefined>;
  readonly hasEnvFrom: boolean;
  /** The ports that it declares on its node. */
  readonly hostPorts: readonly number[];
};

const POD_SPEC_PATHS = new Map([
  ['apps/DaemonSet', ['spec', 'template', 'spec']],
  ['apps/Deployment', ['spec', 'template', 'spec']],
  ['Pod', ['spec']],
]);

/** Returns no containers for a resource that is not a workload. */
export function containersOf(resource: Resource): readonly Container[] {
  const path = POD_SPEC_PATHS.get(resource.type);
  const pod = path && valueAt(resource.body, path);
  const portKey = valueAt(pod, ['hostNetwork']) === true ? 'containerPort' : 'hostPort';
  return mappingsAt(pod, 'containers').map((container) => ({
    resource,
    pod,
    image: scalarText(container['image']) ?? '',
    settings: new Map([
      ...mappingsAt(container, 'env').map(
        ({ name, value, valueFrom }) =>
          [scalarText(name) ?? '', valueFrom ? undefined : (scalarText(value) ?? '')] as const,
      ),
      ...flagsIn([...fullListOf(container['command']), ...fullListOf(container['args'])]),
    ]),
    hasEnvFrom: mappingsAt(container, 'envFrom').length > 0,
    hostPorts: mappingsAt(container, 'ports')
      .map((port) => port[portKey])
      .filter((port) => typeof port === 'number'),
  }));
}

/** What Go's strconv.ParseBool() reads as true. */
export function isTrue(value: string | undefined): boolean {
  return /^(?:1|t|true)$/i.test(value ?? '');
}

/** Go programs accept one or two dashes, and the value after "=" or as the next word. */
export function flagsIn(args: readonly unknown[]): readonly (readonly [string, string])[] {
  const words = args.map((word) => scalarText(word) ?? '');
  return words.flatMap((word, index) => {
    const [, name, value] = /^--?(\w[-\w.]*)(?:=(.*))?$/s.exec(word) ?? [];
    const next = words[index + 1] ?? '-';
    return name === undefined
      ? []
      : [[`--${name}`, value ?? (next.startsWith('-') ? 'true' : next)] as const];
  });
}

function mappingsAt(
  value: unknown,
  ...path: readonly string[]
): readonly Readonly<Record<string, unknown>>[] {
  return fullListOf(valueAt(value, path)).filter(isMapping);
}

function scalarText(value: unknown): string | undefined {
  return value === undefined || typeof value === 'object' ? undefined : String(value).trim();
}
