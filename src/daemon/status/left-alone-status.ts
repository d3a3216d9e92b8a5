import type { LeftAlone } from '../../ipam/types.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { fairOrder } from '../../lib/fair-share.ts';
import { isDeliberate, leftAloneWords } from '../messages/left-alone.ts';
import type { StatusDocument } from '../types.ts';

/** The status lists at most this many unmanaged Services, shared fairly among namespaces, and counts the rest. */
export const LEFT_ALONE_LISTED_MAX = 500;

/** The status of the Services that lbd does not manage. They are not problems, because another load balancer may serve them. */
export function leftAloneStatus(
  all: readonly LeftAlone[],
  served: ServedClasses,
): Pick<StatusDocument, 'leftAlone'> {
  if (all.length === 0) return {};
  const fair = fairOrder(leftoversFirst(all), ({ service }) => service.namespace);
  const services = leftoversFirst(fair.slice(0, LEFT_ALONE_LISTED_MAX)).map((left) => ({
    name: left.service.key,
    cause: left.cause,
    ...leftAloneWords(left, served),
  }));
  return { leftAlone: { count: all.length, services } };
}

function leftoversFirst(all: readonly LeftAlone[]): readonly LeftAlone[] {
  return [...all.filter((left) => !isDeliberate(left)), ...all.filter(isDeliberate)];
}
