import type { RealCluster } from './real-cluster.ts';

type Item = {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly reportingComponent?: string;
};

const KINDS = [
  'serviceaccounts,clusterroles,clusterrolebindings,roles,rolebindings,leases,configmaps,secrets,services,nodes,events',
  'daemonsets,controllerrevisions,deployments,replicasets,jobs,pods',
].join();

/** The objects in the cluster that mention lbd, and lbd's own Events. Those of Kubernetes about the chart's pods expire by themselves. */
export async function traces(cluster: RealCluster): Promise<readonly string[]> {
  const listed = await cluster.kubectl(`get ${KINDS} -A -o json --show-managed-fields`);
  return (JSON.parse(listed).items as Item[])
    .filter((item) =>
      /"lbd[".-]/.test(JSON.stringify(item.kind === 'Event' ? [item.reportingComponent] : item)),
    )
    .map(({ kind, metadata }) => `${kind} ${metadata.name}`);
}
