import type { ConfigMap } from '../../kube/types.ts';

/** How to change a ConfigMap of the chart, where the next upgrade would undo an edit. Undefined for any other ConfigMap. */
export function helmRemedyOf({ helm }: Pick<ConfigMap, 'helm'> = {}): string | undefined {
  if (helm === undefined) return undefined;
  const { release = 'RELEASE', namespace = 'NAMESPACE' } = helm;
  return `helm upgrade ${release} CHART --namespace ${namespace} --values FILE`;
}
