import { CONFIGURATION_PROBLEMS } from './configuration.ts';
import { HOST_SYSTEM_PROBLEMS } from './host-system.ts';
import { HOST_PROBLEMS } from './hosts.ts';
import { KUBERNETES_PROBLEMS } from './kubernetes.ts';
import { NIC_PROBLEMS } from './nics.ts';
import { PROBE_PROBLEMS } from './probes.ts';
import type { ProblemKind } from './problem-kind.ts';
import { ROUTER_PROBLEMS } from './routers.ts';
import { SERVICE_PROBLEMS } from './services.ts';
import { VIP_PROBLEMS } from './vips.ts';

/** The topics are the sections of docs/reference/problems.md, in order. They also decide where `lbctl doctor` shows a problem. */
export const PROBLEMS_BY_TOPIC = {
  NICs: NIC_PROBLEMS,
  Hosts: HOST_PROBLEMS,
  VIPs: VIP_PROBLEMS,
  'Service probes': PROBE_PROBLEMS,
  'Services and pools': SERVICE_PROBLEMS,
  Kubernetes: KUBERNETES_PROBLEMS,
  Configuration: CONFIGURATION_PROBLEMS,
  Routers: ROUTER_PROBLEMS,
  'Host system': HOST_SYSTEM_PROBLEMS,
};

/** Every kind of problem in `lbctl status` and the alerts, by code. Codes are stable, because programs and links use them. */
export const PROBLEM_KINDS = {
  ...NIC_PROBLEMS,
  ...HOST_PROBLEMS,
  ...VIP_PROBLEMS,
  ...PROBE_PROBLEMS,
  ...SERVICE_PROBLEMS,
  ...KUBERNETES_PROBLEMS,
  ...CONFIGURATION_PROBLEMS,
  ...ROUTER_PROBLEMS,
  ...HOST_SYSTEM_PROBLEMS,
};

export type Topic = keyof typeof PROBLEMS_BY_TOPIC;
export type ProblemCode = keyof typeof PROBLEM_KINDS;

/** Returns undefined for a code that only another version of lbd knows. */
export function kindOf(code = ''): ProblemKind<ProblemCode> | undefined {
  return Object.hasOwn(PROBLEM_KINDS, code) ? PROBLEM_KINDS[code as ProblemCode] : undefined;
}

export function topicOf(code = ''): Topic | undefined {
  return (Object.keys(PROBLEMS_BY_TOPIC) as Topic[]).find((topic) =>
    Object.hasOwn(PROBLEMS_BY_TOPIC[topic], code),
  );
}
