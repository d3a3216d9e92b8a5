import type { ServiceStatus, StatusDocument } from '../../daemon/types.ts';
import { eventsAbout, type LogSubjects } from '../../lib/log/log-subjects.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import { UsageError } from '../cli-io.ts';

/** What `-n NAMESPACE` does: it completes the name of a Service, or filters a list. */

/** `shop/web` for `web`, `svc/web` or `shop/web`. Throws UsageError for an address, and for a Service of another namespace. */
export function serviceIn(namespace: string | undefined, subject: string): string {
  if (namespace === undefined || isIn(namespace, subject)) return subject;
  const name = withoutKind(subject);
  const given = JSON.stringify(subject);
  if (name.includes('/'))
    throw new UsageError(`--namespace ${namespace} contradicts the namespace of ${given}`);
  if (!/^[^.:]+$/.test(name)) throw new UsageError(`--namespace needs the name of a Service, got ${given}`);
  return `${namespace}/${name}`;
}

/** Keeps the Services of the namespace and their VIPs. Pools and problems stay: they concern the whole host. */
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

/**
 * Keeps the events about the Services of the namespace and their VIPs. Many events name only a
 * VIP: its Service is known from the current `services`, or from an event that names both.
 */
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
  // A VIP may have belonged to a Service of another namespace before.
  const candidates = events.filter((event) => event.services?.some(isOwn) ?? true);
  return eventsAbout([...subjects], candidates, (event) => event);
}

function isIn(namespace: string, key: string): boolean {
  return key.startsWith(`${namespace}/`);
}
