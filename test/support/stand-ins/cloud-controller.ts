import type { LabApi } from '../lab/lab-api.ts';

/** Writes the status of a Service as another controller does. */
export async function writeStatus(api: LabApi, name: string, ip: string): Promise<void> {
  const path = `/api/v1/namespaces/default/services/${name}/status?fieldManager=cloud-controller`;
  const patch = { status: { loadBalancer: { ingress: [{ ip }] } } };
  await api.expect('PATCH', path, patch, 'application/merge-patch+json');
}
