/** Implements `-n NAMESPACE`, which qualifies a Service name or filters a list. */

import type { ServiceStatus, StatusDocument } from '../../daemon/types.ts';
import { eventsAbout, type LogSubjects } from '../../lib/log/log-subjects.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import { UsageError } from '../cli-io.ts';

/** Returns `shop/web` for `web`, `svc/web` or `shop/web`. Throws `UsageError` for an IP or a Service of another namespace. */
export function qualifyService(namespace: string | undefined, subject: string): string {
  if (namespace === undefined || belongsTo(namespace, subject)) return subject;
  const name = withoutKind(subject);
  const quoted = JSON.stringify(subject);
  if (name.includes('/'))
    throw new UsageError(`--namespace ${namespace} contradicts the namespace of ${quoted}`);
  if (!/^[^.:]+$/.test(name)) throw new UsageError(`--namespace needs the name of a Service, got ${quoted}`);
  return `${namespace}/${name}`;
}

/** Filters a status to a namespace's Services and their VIPs. Keeps pools and problems, which concern the whole host. */
export function filterStatus(namespace: string, { leftAlone, ...document }: StatusDocument): StatusDocument {
  const isSelected = ({ name }: { readonly name: string }): boolean => belongsTo(namespace, name);
  const { election } = document;
  const services = document.services.filter(isSelected);
  const addresses = document.addresses.filter((vip) => vip.services.some((key) => belongsTo(namespace, key)));
  const vips = new Set([
    ...services.flatMap((service) => service.addresses),
    ...addresses.map(({ ip }) => ip),
  ]);
  const ignored = leftAlone?.services.filter(isSelected) ?? [];
  return {
    ...document,
    services,
    addresses,
    ...(ignored.length > 0 && { leftAlone: { count: ignored.length, services: ignored } }),
    ...(election && { election: { ...election, owners: election.owners.filter(({ ip }) => vips.has(ip)) } }),
  };
}

/** Keeps the events about a namespace's Services and their VIPs. Learns the VIPs from `services` and from the events themselves. */
export function filterEvents<Event extends LogSubjects>(
  namespace: string,
  services: readonly Pick<ServiceStatus, 'name' | 'addresses'>[],
  events: readonly Event[],
): readonly Event[] {
  const isSelected = (key: string): boolean => belongsTo(namespace, key);
  const subjects = new Set([
    ...services.flatMap(({ name, addresses }) => (isSelected(name) ? addresses : [])),
    ...events.flatMap((event) => event.services?.filter(isSelected) ?? []),
    ...events.flatMap((event) => (event.services?.every(isSelected) ? (event.addresses ?? []) : [])),
  ]);
  // Exclude events about Services of other namespaces: a VIP of this namespace may have belonged to one of them earlier.
  const candidates = events.filter((event) => event.services?.some(isSelected) ?? true);
  return eventsAbout([...subjects], candidates, (event) => event);
}

function belongsTo(namespace: string, key: string): boolean {
  return key.startsWith(`${namespace}/`);
}
