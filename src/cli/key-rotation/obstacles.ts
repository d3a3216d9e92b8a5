/** What stops a rotation, by host. */

import { errorText, LbdError } from '../../lib/errors.ts';
import type { Observation } from './host.ts';

/** Each line names a host, and what is wrong with it. */
export class Obstacles extends LbdError {
  readonly lines: readonly string[];

  constructor(lines: readonly string[]) {
    super('rotation.stopped', lines.join('; '));
    this.lines = lines;
  }
}

/** Runs the action on all hosts at once. Waits for all of them, and then throws `Obstacles` if any has failed. */
export async function onAll<Host extends { readonly self: { readonly name: string } }, Value>(
  hosts: readonly Host[],
  action: (host: Host) => Promise<Value>,
): Promise<readonly Value[]> {
  const results = await Promise.allSettled(hosts.map(action));
  const lines = results.flatMap((result, index) =>
    result.status === 'rejected' ? [`${hosts[index]?.self.name}: ${reasonOf(result.reason)}`] : [],
  );
  if (lines.length > 0) throw new Obstacles(lines);
  return results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
}

/** Rethrows anything but an `LbdError`, because that is a bug. */
export function reasonOf(thrown: unknown): string {
  if (thrown instanceof LbdError) return errorText(thrown);
  throw thrown;
}

/** Describes the members that would miss the new key: those that any host considers down, or knows beyond `names`. */
export function missingMembers(
  views: readonly Pick<Observation, 'name' | 'members'>[],
  names: ReadonlySet<string>,
): readonly string[] {
  const lines = new Map<string, string>();
  const forgotten = new Set(
    views.flatMap(({ members }) => members.flatMap(({ name, isForgotten }) => (isForgotten ? name : []))),
  );
  for (const { name: witness, members } of views)
    for (const { name, isDown } of members) {
      if (isDown && forgotten.has(name)) continue;
      if (isDown)
        lines.getOrInsert(
          name,
          `${name} is down, according to ${witness}: start its lbd. To go on without it, run "lbctl forget ${name}" on ${witness}, and give ${name} the new key file before its lbd starts again`,
        );
      else if (!names.has(name))
        lines.getOrInsert(name, `${witness} has the new member ${name}: run the command again`);
    }
  return [...lines.values()];
}
