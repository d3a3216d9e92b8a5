/**
 * Decides the next step of a key rotation. Two hosts can gossip if each has the key with which the other encrypts. Every step keeps
 * that true for the key files and the running daemons, in whichever order the hosts carry it out, and wherever they stop.
 *
 * Key files do not say which key is the newer one: all hosts have [A, B] both before B is used and before B is removed. So each run
 * brings its own new key, and treats the key of an interrupted run as one more old key.
 */

import { MAX_KEYS } from '../../election/io/crypto/key-ring.ts';

export type HostKeys = {
  readonly name: string;
  /** The IDs in the key file. The first key encrypts. */
  readonly keys: readonly string[];
  /** Whether lbd has confirmed to this run that it uses these keys. */
  readonly isLoaded: boolean;
};

export type Change =
  | { readonly kind: 'reload' }
  | { readonly kind: 'add' | 'use'; readonly key: string }
  | { readonly kind: 'remove'; readonly keep: string };

export type Step =
  | (Change & { readonly hosts: readonly string[] })
  /** `host` does not have the key with which `sender` encrypts. No step leads here. */
  | { readonly kind: 'mismatch'; readonly host: string; readonly sender: string }
  | { readonly kind: 'done' };

/** `newKey` is the ID of the key that this run has generated. */
export function nextStep(hosts: readonly HostKeys[], newKey: string): Step {
  for (const { name: sender, keys } of hosts) {
    const deaf = hosts.find((host) => !host.keys.includes(keys[0] ?? ''));
    if (deaf !== undefined) return { kind: 'mismatch', host: deaf.name, sender };
  }
  const on = (change: Change, isDue: (host: HostKeys) => boolean): Step | undefined => {
    const names = hosts.filter(isDue).map(({ name }) => name);
    return names.length > 0 ? { ...change, hosts: names } : undefined;
  };
  const reduceTo = (key: string) =>
    on({ kind: 'use', key }, ({ keys }) => keys[0] !== key) ??
    on({ kind: 'remove', keep: key }, ({ keys }) => keys.length > 1);
  const lacksRoom = hosts.some(({ keys }) => keys.length >= MAX_KEYS && !keys.includes(newKey));
  return (
    on({ kind: 'reload' }, ({ isLoaded }) => !isLoaded) ??
    (lacksRoom ? reduceTo(hosts[0]?.keys[0] ?? '') : undefined) ??
    on({ kind: 'add', key: newKey }, ({ keys }) => !keys.includes(newKey)) ??
    reduceTo(newKey) ?? { kind: 'done' }
  );
}
