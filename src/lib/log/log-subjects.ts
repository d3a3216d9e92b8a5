/** What an event is about, so that the story of an address, a Service or a host can be found. */
export type LogSubjects = {
  readonly addresses?: readonly string[];
  /** As `namespace/name`. */
  readonly services?: readonly string[];
  /** Names of hosts. */
  readonly members?: readonly string[];
};

type Fields = Readonly<Record<string, unknown>>;

const NO_FIELDS: Fields = {};
const NO_TEXTS: readonly string[] = [];

/** The subjects that a log line names in its fields. */
export function subjectsOf(event: string, fields: Fields): LogSubjects {
  const claim = isRecord(fields['claim']) ? fields['claim'] : NO_FIELDS;
  const addresses = [fields['ip'], claim['ip'], fields['addresses'], fields['before']].reduce(
    withTexts,
    NO_TEXTS,
  );
  const services = [fields['service'], fields['services']].reduce(withTexts, NO_TEXTS);
  // Elsewhere `name` is not the name of a host.
  const name = event.startsWith('gossip.') ? fields['name'] : undefined;
  const by = event === 'address.still-served' ? fields['by'] : undefined;
  const members = [fields['member'], name, by, fields['node'], claim['owner']].reduce(withTexts, NO_TEXTS);
  const subjects: { -readonly [Key in keyof LogSubjects]: LogSubjects[Key] } = {};
  if (addresses.length > 0) subjects.addresses = addresses;
  if (services.length > 0) subjects.services = services;
  if (members.length > 0) subjects.members = members;
  return subjects;
}

/** Adds what `texts` does not have. Makes no list with room to grow: they are kept by the thousand. */
function withTexts(texts: readonly string[], value: unknown): readonly string[] {
  if (typeof value === 'string') return texts.includes(value) ? texts : texts.concat(value);
  if (!Array.isArray(value) || value.length === 0) return texts;
  return [...new Set([...texts, ...value.filter((each) => typeof each === 'string')])];
}

function isRecord(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null;
}

/** The events about any of these subjects. If they name a Service, those of other Services that have or had its VIP are left out. */
export function eventsAbout<Event>(
  subjects: readonly string[],
  events: readonly Event[],
  subjectsOfEvent: (event: Event) => LogSubjects,
): readonly Event[] {
  const isForService = subjects.some((name) => name.includes('/'));
  const has = (names: readonly string[] | undefined) =>
    names?.some((name) => subjects.includes(name)) === true;
  return events.filter((event) => {
    const { addresses, services, members } = subjectsOfEvent(event);
    if (has(services) || has(members)) return true;
    return has(addresses) && !(isForService && services !== undefined && services.length > 0);
  });
}
