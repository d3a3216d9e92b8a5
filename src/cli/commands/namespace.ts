import type { ServiceStatus, StatusDocument } from '../../daemon/types.ts';
import { eventsAbout, type LogSubjects } from '../../lib/log/log-subjects.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import { UsageError } from '../cli-io.ts';

/** Implements `-n NAMESPACE`, which qualifies a Service name or filters a list. */

/** Returns `shop/web` for `web`, `svc/web` or `shop/web`. Throws `UsageError` for an IP or a Service of another namespace. */
export function serviceIn(namespace: string | undefined, subject: string): string {
  if (namespace === undefined || isIn(namespace, subject)) return subject;
  const name = withoutKind(subject);
  const given = JSON.stringify(subject);
  if (name.includes('/'))
    throw new UsageError(`--namespace ${namespace} contradicts the namespace of ${given}`);
  if (!/^[^.:]+$/.test(name)) throw new UsageError(`--namespace needs the name of a Service, got ${given}`);
  return `${namespace}/${name}`;
}

/** Filters a status to a namespace's Services and their VIPs. Keeps pools and problems, which concern the whole host. */
export function statusIn(namespace: string, { leftAlone, ...document }: StatusDocument): StatusDocument {
  const isOwn = ({ name }: { readonly name: string }): boolean => isIn(namespace, name);
  const { election } = document;
  const services = document.services.filter(isOwn);
  const addresses = document.addresses.filter((vip) => vip.services.some((key) => isIn(namespace, key)));
  const vips = new Set([
    ...services.flatMap((service) => service.addresses),
    ...addresses.map(({ ip }) => ip),
  ]);
  const ignored = leftAlone?.services.filter(isOwn) ?? [];
  return {
    ...document,
    services,
    addresses,
    ...(ignored.length > 0 && { leftAlone: { count: ignored.length, services: ignored } }),
    ...(election && { election: { ...election, owners: election.owners.filter(({ ip }) => vips.has(ip)) } }),
  };
}

/** Filters events to a namespace's Services and their VIPs. A VIP's Service is looked up in `services`, or in events that name both. */
export function eventsIn<Event extends LogSubjects>(
  namespace: string,
  services: readonly Pick<ServiceStatus, 'name' | 'addresses'>[],
  events: readonly Event[],
): readonly Event[] {
  const isOwn = (key: string): boolean => isIn(namespace, key);
  const subjects = new Set([
    ...services.flatMap(({ name, addresses }) => (isOwn(name) ? addresses : [])),
    ...events.flatMap((event) => event.services?.filter(isOwn) ?? []),
    ...events.flatMap((event) => (event.services?.every(isOwn) ? (event.addresses ?? []) : [])),
  ]);
  // Exclude events of other namespaces, because a VIP may have belonged to one of their Services earlier.
  const candidates = events.filter((event) => event.services?.some(isOwn) ?? true);
  return eventsAbout([...subjects], candidates, (event) => event);
}

function isIn(namespace: string, key: string): boolean {
  return key.startsWith(`${namespace}/`);
}
