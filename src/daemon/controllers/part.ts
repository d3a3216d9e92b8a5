import type { Config } from '../../config/types.ts';
import type { ObservedChanges } from '../../iface/host/observed.ts';
import type { Steps } from '../../lib/steps.ts';
import { problem } from '../messages/problem.ts';
import type { VipPlan } from '../plan/vip-plan.ts';
import type { Problem } from '../types.ts';

/** Codes whose remedy needs no values. */
type PartProblemCode =
  | 'address-certificate'
  | 'connections-not-kept'
  | 'conntrack-strict'
  | 'dead-nodes'
  | 'host-pool-cilium'
  | 'metrics-port'
  | 'neighbours-full'
  | 'not-spread'
  | 'register'
  | 'router-unknown'
  | 'source-routing';

/**
 * A part of the daemon that serves addresses or watches over them. The daemon calls every part, in the order of its list. A
 * part implements only the methods that it needs.
 */
export interface Controller {
  /** The configuration was reloaded. Tables that need a restart have their old values. */
  reconfigure?(config: Config): void;
  /** Links, addresses or routes of the host changed. */
  kernelChanged?(changes: ObservedChanges): void;
  /** Comes before `plan()`, for what takes long with thousands of addresses. It changes nothing on the host. */
  prepare?(plan: VipPlan): Steps<void>;
  /** A new plan, always complete. */
  plan?(plan: VipPlan): void;
  /** The kernel is about to answer, and routers wait for that: the rest of the plan can come after it. */
  readonly awaitsKernel?: boolean;
  /** Problems for an operator to look at. */
  problems?(): readonly string[];
  /** What kind of problems these are; without it they are shown as warnings of the configuration. */
  readonly problemCode?: PartProblemCode;
  /** Problems of other kinds than `problemCode`. */
  codedProblems?(): readonly Problem[];
  /** Removes everything that lbd added to the host. Resolves when the kernel has answered. */
  removeAll?(): Promise<void>;
  /** Stops the part and leaves its addresses on the host. */
  close?(): void | Promise<void>;
}

/** The problems of a part, for status. */
export function problemsOf(part: Controller): readonly Problem[] {
  const code = part.problemCode ?? 'config-warning';
  return [...(part.problems?.() ?? []).map((text) => problem(code, text)), ...(part.codedProblems?.() ?? [])];
}
