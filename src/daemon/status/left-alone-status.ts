import type { IgnoredService } from '../../ipam/types.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { fairOrder } from '../../lib/fair-share.ts';
import { requestsOtherLb, unmanagedMessage } from '../messages/left-alone.ts';
import type { StatusDocument } from '../types.ts';

/** The status lists at most this many unmanaged Services, shared fairly among namespaces, and counts the rest. */
export const MAX_UNMANAGED_LISTED = 500;

/** The status of the Services that lbd does not manage. They are not problems, because another load balancer may serve them. */
export function unmanagedStatus(
  all: readonly IgnoredService[],
  served: ServedClasses,
): Pick<StatusDocument, 'leftAlone'> {
  if (all.length === 0) return {};
  const fairlyOrdered = fairOrder(leftoversFirst(all), ({ service }) => service.namespace);
  const services = leftoversFirst(fairlyOrdered.slice(0, MAX_UNMANAGED_LISTED)).map((unmanaged) => ({
    name: unmanaged.service.key,
    cause: unmanaged.cause,
    ...unmanagedMessage(unmanaged, served),
  }));
  return { leftAlone: { count: all.length, services } };
}

function leftoversFirst(all: readonly IgnoredService[]): readonly IgnoredService[] {
  return [...all.filter((unmanaged) => !requestsOtherLb(unmanaged)), ...all.filter(requestsOtherLb)];
}
