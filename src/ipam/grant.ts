import { ALLOCATED, type Condition, type Service, type ServicePort } from '../kube/types.ts';
import { shortDigest } from '../lib/digest.ts';
import type { Ip } from '../lib/ip.ts';
import type { Grant } from './types.ts';

/**
 * The ports and the sharing key with which a Service has a VIP that others may share. The allocator records them in the message of
 * `lbd.io/Allocated`, so that every host can tell later which Service changed (`conflicts.ts`, ADR 2):
 *
 *   The Service has 192.0.2.1 [ports TCP/80,443,8000-8010 UDP/53; sharing key dns]
 *
 * `(joined)` after the ports says that another namespace had the VIP first (`deciding-services.ts`).
 *
 * Not a condition of its own: an older lbd would leave that stale, whereas it overwrites this message.
 */

/** Characters of the list of ports. Overflow: the list ends with `MORE` and a hash of all ports, which shows a change but not which. */
export const LONGEST_PORT_LIST = 512;
/** Characters of the encoded sharing key. Overflow: a change of the rest is not noticed. */
const LONGEST_KEY = 128;
const MORE = '...';
const JOINED = ' (joined)';

type Sharer = {
  readonly service: Pick<Service, 'ports'>;
  readonly sharingKey: string | undefined;
  readonly sharedByName: readonly Ip[];
};

/** The grant for a Service with these addresses; undefined when no other Service can share them. */
export function grantOf(
  sharer: Sharer,
  addresses: readonly Ip[],
  isOfHost: boolean,
  isJoined = false,
): Grant | undefined {
  const terms = termsFor(sharer, addresses);
  if (terms === '' && !isOfHost) return undefined;
  return `ports ${portList(sharer.service.ports)}${isJoined && !isOfHost ? JOINED : ''}${terms}` as Grant;
}

/** The part of a grant that says with whom the Service shares. Empty: it has not asked to share. */
export function termsFor({ sharingKey, sharedByName }: Sharer, addresses: readonly Ip[]): string {
  const named = sharedByName.filter((ip) => addresses.includes(ip));
  // Encoded, so that the key has no bracket or semicolon.
  const key = sharingKey && encodeURIComponent(sharingKey.toWellFormed()).slice(0, LONGEST_KEY);
  return `${key ? `; sharing key ${key}` : ''}${named.length > 0 ? `; shares ${named.join(' ')}` : ''}`;
}

/** The same part of a recorded grant. */
export function termsOf(grant: Grant | undefined): string {
  return /;.*/.exec(grant ?? '')?.[0] ?? '';
}

/** The beginning of the message of `lbd.io/Allocated`. */
export function allocatedMessage(addresses: readonly Ip[], grant: Grant | undefined): string {
  return `The Service has ${addresses.join(', ')}${grant === undefined ? '' : ` [${grant}]`}`;
}

export function grantIn(allocated: Condition | undefined): Grant | undefined {
  if (allocated?.status !== 'True') return undefined;
  return /^The Service has [^;[]+ \[(ports [^\]]*)\]/.exec(allocated.message)?.[1] as Grant | undefined;
}

export function recordedGrant({ conditions }: Pick<Service, 'conditions'>): Grant | undefined {
  return grantIn(conditions?.[ALLOCATED]);
}

export function hasJoined(service: Pick<Service, 'conditions'>): boolean {
  return recordedGrant(service)?.includes(`${JOINED};`) === true;
}

/** Tells whether the grant has a port. Undefined: it does not say, because there is no grant or its list is cut off. */
export function grantedPorts(grant: Grant | undefined): (port: ServicePort) => boolean | undefined {
  if (grant === undefined) return () => undefined;
  const [list = ''] = grant.split(';');
  const ranges = [...list.matchAll(/([A-Z]+)\/([\d,-]+)/g)].flatMap(([, protocol, numbers = '']) =>
    numbers.split(',').map((range) => {
      const [first = 0, last = first] = range.split('-').map(Number);
      return { protocol, first, last };
    }),
  );
  const otherwise = list.includes(MORE) ? undefined : false;
  return ({ protocol, port }) =>
    ranges.some((each) => port >= each.first && port <= each.last && each.protocol === protocol) || otherwise;
}

function portList(ports: readonly ServicePort[]): string {
  let text = '';
  for (const protocol of ['TCP', 'UDP', 'SCTP']) {
    let lead = `${text === '' ? '' : ' '}${protocol}/`;
    for (const range of rangesOf(ports.filter((each) => each.protocol === protocol))) {
      if (text.length + lead.length + range.length > LONGEST_PORT_LIST)
        return `${text} ${MORE}${hashOf(ports)}`;
      text += lead + range;
      lead = ',';
    }
  }
  return text === '' ? 'none' : text;
}

function hashOf(ports: readonly ServicePort[]): string {
  const names = ports.map(({ protocol, port }) => `${protocol}/${port}`).sort();
  return shortDigest(names.join());
}

function* rangesOf(ports: readonly ServicePort[]): Iterable<string> {
  const numbers = Uint16Array.from(ports, ({ port }) => port).sort();
  let first: number | undefined;
  for (const [index, port] of numbers.entries()) {
    first ??= port;
    if ((numbers[index + 1] ?? Number.POSITIVE_INFINITY) <= port + 1) continue;
    yield first === port ? `${port}` : `${first}-${port}`;
    first = undefined;
  }
}
