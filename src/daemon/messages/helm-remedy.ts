import type { ConfigMap } from '../../kube/types.ts';

export const HELM_REMEDY = 'helm upgrade {release} CHART --namespace {namespace} --values FILE';

/** How to change a ConfigMap of the chart, where the next upgrade would undo an edit. Undefined for any other ConfigMap. */
export function helmRemedyOf({ helm }: Pick<ConfigMap, 'helm'> = {}): string | undefined {
  if (helm === undefined) return undefined;
  const { release = 'RELEASE', namespace = 'NAMESPACE' } = helm;
  return HELM_REMEDY.replace('{release}', release).replace('{namespace}', namespace);
}
