/** Stage 5: passes the `VipPlan` to each controller in order. The controllers change the kernel, the election and BGP. */
import type { VipPlan } from '../../plan/vip-plan.ts';
import type { Controller } from '../controller.ts';
import { AWAIT_KERNEL } from './scheduler.ts';

export type ApplyDeps = {
  /** All controllers, in the order in which they apply a plan. `run/daemon.ts` has the list. */
  readonly controllers: () => Iterable<Controller>;
};

export function* applyPlan({ controllers }: ApplyDeps, vipPlan: VipPlan): Iterable<unknown> {
  for (const controller of controllers()) {
    if (controller.prepare !== undefined) yield* controller.prepare(vipPlan);
    yield;
    controller.apply?.(vipPlan);
    if (controller.awaitsKernel === true) yield AWAIT_KERNEL;
  }
  yield;
}
