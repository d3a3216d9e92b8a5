/** The addresses, Services and hosts that a log event concerns, so that `lbctl events` can filter by them. */
export type LogSubjects = {
  readonly addresses?: readonly string[];
  /** Service keys, as `namespace/name`. */
  readonly services?: readonly string[];
  readonly members?: readonly string[];
};

type Fields = Readonly<Record<string, unknown>>;

const NO_FIELDS: Fields = {};
const NO_TEXTS: readonly string[] = [];

/** Extracts the addresses, Services and hosts that a log line concerns from its fields. */
export function subjectsOf(event: string, fields: Fields): LogSubjects {
  const claim = isRecord(fields['claim']) ? fields['claim'] : NO_FIELDS;
  const addresses = [fields['ip'], claim['ip'], fields['addresses'], fields['before']].reduce(
    appendUnique,
    NO_TEXTS,
  );
  const services = [fields['service'], fields['services']].reduce(appendUnique, NO_TEXTS);
  // Only in gossip events is the field `name` a host name.
  const name = event.startsWith('gossip.') ? fields['name'] : undefined;
  const by = event === 'address.still-served' ? fields['by'] : undefined;
  const members = [fields['member'], name, by, fields['node'], claim['owner']].reduce(appendUnique, NO_TEXTS);
  const subjects: { -readonly [Key in keyof LogSubjects]: LogSubjects[Key] } = {};
  if (addresses.length > 0) subjects.addresses = addresses;
  if (services.length > 0) subjects.services = services;
  if (members.length > 0) subjects.members = members;
  return subjects;
}

/** Appends the strings in `value` that are not in `texts` yet. Avoids arrays with spare capacity, because thousands are retained. */
function appendUnique(texts: readonly string[], value: unknown): readonly string[] {
  if (typeof value === 'string') return texts.includes(value) ? texts : texts.concat(value);
  if (!Array.isArray(value) || value.length === 0) return texts;
  return [...new Set([...texts, ...value.filter((each) => typeof each === 'string')])];
}

function isRecord(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null;
}

/** Returns the events about any of the given VIPs, Services or hosts. For a Service, omits other Services' events about the same VIP. */
export function eventsAbout<Event>(
  subjects: readonly string[],
  events: readonly Event[],
  subjectsOfEvent: (event: Event) => LogSubjects,
): readonly Event[] {
  const isForService = subjects.some((name) => name.includes('/'));
  const matchesAny = (names: readonly string[] | undefined) =>
    names?.some((name) => subjects.includes(name)) === true;
  return events.filter((event) => {
    const { addresses, services, members } = subjectsOfEvent(event);
    if (matchesAny(services) || matchesAny(members)) return true;
    return matchesAny(addresses) && !(isForService && services !== undefined && services.length > 0);
  });
}
