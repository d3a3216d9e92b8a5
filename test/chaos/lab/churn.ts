/** Creates and deletes Services whose names never repeat, so that `usage` shows what lbd fails to forget. */

import { randomUUID } from 'node:crypto';
import type { LabApi } from '../../support/lab/lab-api.ts';
import { sleep } from '../../support/wait.ts';
import { Model } from '../plan/model.ts';
import { SERVICE_NAMES, stepOf } from '../plan/steps.ts';
import { Kubernetes } from './kubernetes.ts';

/** Half of them use the pool `lan`, which needs `lanRange=wide` for that. */
const CONCURRENT_SERVICES = 40;
const POD_LIFETIME_MS = 1_000;

export async function churn(api: LabApi, hosts: number, seconds: number): Promise<void> {
  // The oracle does not judge these Services, so they have their own model.
  const model = new Model(stepOf('hosts', String(hosts)));
  const kubernetes = new Kubernetes(api, model);
  const endMs = performance.now() + 1_000 * seconds;
  const cycle = async (_: unknown, lane: number) => {
    const settings = {
      pool: lane % 2 === 0 ? 'lan' : 'routed',
      dual: 'true',
      ...(lane % 3 === 0 && { policy: 'Local' }),
      ...(lane % 5 === 0 && { spread: 'true' }),
      ...(lane % 7 === 0 && { egress: 'true' }),
    };
    while (performance.now() < endMs) {
      const name = `s${1 + (lane % SERVICE_NAMES.length)}-${randomUUID()}`;
      for (const pod of [lane, lane + 1]) {
        model.services.set(name, { ...settings, ports: '80', pods: `h${1 + (pod % hosts)}` });
        await kubernetes.writeService(name);
        await sleep(POD_LIFETIME_MS);
      }
      model.services.delete(name);
      await kubernetes.deleteService(name);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_SERVICES }, cycle));
}
