/** Merges log lines that differ only in the VIP into one event for display. A failover of 1,000 VIPs logs 1,000 such lines. */

import type { LogSubjects } from './log-subjects.ts';

/** Log lines are merged only if they are within this time of the first one. */
const GROUP_WINDOW_MS = 1_000;
/** The most VIPs whose log lines are merged into one event, so that searching them stays cheap. */
export const MAX_GROUP_SIZE = 100;
/** The placeholder for the VIP in a log sentence. No sentence contains it, because `sentenceOf()` removes control characters. */
const VIP_PLACEHOLDER = '\0';

export type EventGroup<Severity extends string = string> = {
  readonly event: string;
  readonly severity: Severity;
  readonly atMs: number;
  /** The event's log sentence. If the event concerns exactly one VIP, a placeholder replaces that VIP. */
  readonly pattern: string;
  readonly subjects: { addresses?: string[]; services?: string[]; members?: string[] };
};

export function newGroup<Severity extends string>(
  event: string,
  severity: Severity,
  atMs: number,
  text: string,
  about: LogSubjects,
): EventGroup<Severity> {
  const { addresses, services, members } = about;
  const subjects: EventGroup['subjects'] = {};
  if (addresses !== undefined) subjects.addresses = addresses.slice();
  if (services !== undefined) subjects.services = services.slice();
  if (members !== undefined) subjects.members = members.slice();
  const pattern = addresses?.length === 1 ? text.replace(addresses[0] ?? '', VIP_PLACEHOLDER) : text;
  return { event, severity, atMs, pattern, subjects };
}

/** If the two log events differ only in their VIP, merges `next` into `group` and returns true. */
export function tryMerge(group: EventGroup, next: EventGroup): boolean {
  const { addresses } = group.subjects;
  const ip = next.subjects.addresses?.[0];
  const canMerge =
    group.pattern === next.pattern &&
    next.pattern.includes(VIP_PLACEHOLDER) &&
    group.severity === next.severity &&
    Math.abs(next.atMs - group.atMs) < GROUP_WINDOW_MS;
  if (!canMerge || addresses === undefined || ip === undefined) return false;
  if (addresses.length >= MAX_GROUP_SIZE || addresses.includes(ip)) return false;
  addresses.push(ip);
  addNames(group, next, 'services');
  addNames(group, next, 'members');
  return true;
}

function addNames({ subjects }: EventGroup, next: EventGroup, key: 'services' | 'members'): void {
  const names = subjects[key] ?? [];
  next.subjects[key]?.forEach((name) => {
    if (!names.includes(name)) names.push(name);
  });
  if (names.length > 0) subjects[key] = names;
}

/** Formats merged log lines as one VIP's sentence plus "the same for N other VIPs". Shows a VIP from `preferred` if possible. */
export function groupText(
  { pattern, subjects: { addresses = [] } }: EventGroup,
  preferred: readonly string[] = [],
): string {
  if (!pattern.includes(VIP_PLACEHOLDER)) return pattern;
  const shownIp = addresses.find((ip) => preferred.includes(ip)) ?? addresses[0] ?? '';
  const otherCount = addresses.length - 1;
  const suffix =
    otherCount === 0 ? '' : `; the same for ${otherCount} other ${otherCount === 1 ? 'VIP' : 'VIPs'}`;
  return `${pattern.replace(VIP_PLACEHOLDER, () => shownIp)}${suffix}`;
}
