import type { ServiceStatus, StatusDocument } from '../../src/daemon/types.ts';
import { LBD_RULES } from './apiserver/types.ts';
import type { Lbd } from './lab/lab-lbd.ts';
import type { Scenario } from './scenario.ts';

/** Limits a fault to requests from lbd, so that the test can still use the API. */
export const LBD = { users: ['lbd'] };

/** Also ends all faults, and restores the permissions of lbd. */
export async function resetWithApiServer(scenario: Scenario): Promise<void> {
  const { apiServer } = scenario.lab;
  if (apiServer.isStandIn) await apiServer.fault('clear');
  await apiServer.createUser('lbd', { rules: LBD_RULES });
  await scenario.reset();
}

export const MANY = Array.from({ length: 12 }, (_, index) => `many-${index}`);

export async function startWithMany(scenario: Scenario): Promise<Lbd> {
  const lbd = await scenario.startLbd();
  for (const name of MANY) await scenario.serve({ name });
  await lbd.waitForStatus(
    ({ addresses }) => addresses.filter(({ state }) => state === 'held').length === MANY.length,
    { describe: 'all addresses' },
  );
  return lbd;
}

/** Waits until lbd has noticed that all of `MANY` are missing. */
export function doubting(lbd: Lbd): Promise<StatusDocument> {
  return lbd.waitForStatus(
    ({ kubernetes }) =>
      kubernetes.reflectors.some(({ doubt, phase }) => doubt?.missing === 12 && phase === 'doubting'),
    { describe: 'the doubt' },
  );
}

export function problemsOf(status: StatusDocument): string {
  return status.problems.map(({ severity, text }) => `${severity}: ${text}`).join('\n');
}

/** Waits until a problem in the status matches. */
export function reported(lbd: Lbd, problem: RegExp): Promise<StatusDocument> {
  return lbd.waitForStatus((status) => problem.test(problemsOf(status)), {
    describe: `a problem like ${problem}`,
  });
}

export function serviceOf(status: StatusDocument, name: string): ServiceStatus | undefined {
  return status.services.find((service) => service.name === `default/${name}`);
}
