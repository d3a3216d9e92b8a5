import type { Config } from '../../config/types.ts';
import type { KernelChanges } from '../../iface/host/observed.ts';
import type { Steps } from '../../lib/steps.ts';
import type { VipPlan } from '../plan/vip-plan.ts';
import type { Problem } from '../types.ts';

/** A component that applies the `VipPlan` or monitors VIPs. The daemon calls all controllers in order. Every hook is optional. */
export interface Controller {
  /** Called after a reload. In `config`, the sections that take effect only after a restart still have their old values. */
  reconfigure?(config: Config): void;
  /** Called when the host's links, addresses or routes changed. */
  kernelChanged?(changes: KernelChanges): void;
  /** Runs before `apply()`, for work that is slow with thousands of VIPs. It must not change the host. */
  prepare?(vipPlan: VipPlan): Steps<void>;
  /** Brings the host in line with the `VipPlan`, which is the full desired state and not a diff. */
  apply?(vipPlan: VipPlan): void;
  /** True while urgent netlink requests are pending. The reconciler then pauses, so that the kernel's replies are handled first. */
  readonly awaitsKernel?: boolean;
  /** Problems to show in `lbctl status`. */
  problems?(): readonly Problem[];
  /** The problems of a default that nobody has asked for, and that cannot work on every host. Only the log has these. */
  bestEffortProblems?(): readonly Problem[];
  /** Removes everything that the controller added to the host. Resolves when the kernel has confirmed it. */
  removeAll?(): Promise<void>;
  /** Stops the controller, and leaves its VIPs on the host. */
  close?(): void | Promise<void>;
}
