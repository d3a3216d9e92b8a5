/** A reconciliation may span several event loop turns. These helpers limit its slices and detect what changed in between. */
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import type { Instant } from '../../../lib/time.ts';
import type { Scheduler } from './scheduler.ts';

/** Time budget for parsing Services in one event loop turn. After a start or a reload, parsing all may take several turns. */
const MAX_READ_MS = 5;

/** Returns a function that reports whether `MAX_READ_MS` has passed since its first call. */
export function readBudget(now: () => Instant): () => boolean {
  // Set at the first unparsed Service. With an earlier start, a slow host could spend each slice just skipping parsed Services.
  let endsAt: number | undefined;
  return () => {
    const at = now();
    endsAt ??= at + MAX_READ_MS;
    return at >= endsAt;
  };
}

/** Returns a function that reports whether a Service of `services` has changed since this call. */
export function changeDetector(
  services: () => ReadonlyMap<ServiceKey, Service>,
  scheduler: Pick<Scheduler, 'wasInterrupted'>,
): (service: Service) => boolean {
  const snapshot = valuesOf(services());
  let versions: ReadonlyMap<ServiceKey, string> | undefined;
  return ({ key, resourceVersion }) => {
    if (!scheduler.wasInterrupted) return false;
    // With thousands of Services, every allocation is interrupted, and mostly by something else than a change of one.
    if (versions === undefined && valuesOf(services()) === snapshot) return false;
    versions ??= new Map(snapshot.map((service) => [service.key, service.resourceVersion]));
    return versions.get(key) !== resourceVersion;
  };
}

/** Runs `steps` while `canContinue()` is true. Runs none if `canStart()` is false. */
export function* stepsWhile(steps: Iterable<unknown>, canStart: () => boolean, canContinue: () => boolean) {
  if (!canContinue() || !canStart()) return;
  for (const step of steps) {
    yield step;
    if (!canContinue()) return;
  }
}
