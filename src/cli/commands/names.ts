import { LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { asStatusDocument, fetchMembers, fetchPools, fetchStatus } from '../control-client.ts';

/** The kinds of names that the hidden `lbctl names` command lists for shell completion. */
export type NameKind = 'services' | 'namespaces' | 'addresses' | 'pools' | 'hosts';

/** Prints names for shell completion, one per line. Prints no errors, which would appear in the middle of the user's command line. */
export async function showNames(socket: string, kinds: readonly NameKind[], io: CliIo): Promise<void> {
  for (const kind of kinds) {
    const names = await NAME_FETCHERS[kind](socket).catch((error: unknown) => {
      if (error instanceof LbdError) return [];
      throw error;
    });
    io.out(names.map((name) => `${name}\n`).join(''));
  }
}

const NAME_FETCHERS: Readonly<Record<NameKind, (socket: string) => Promise<readonly string[]>>> = {
  services: async (socket) => withBareNames((await statusOf(socket)).services.map(({ name }) => name)),
  namespaces: async (socket) => namespacesOf((await statusOf(socket)).services.map(({ name }) => name)),
  addresses: async (socket) => (await statusOf(socket)).services.flatMap(({ addresses }) => addresses),
  pools: async (socket) => (await fetchPools(socket, undefined)).pools.map(({ name }) => name),
  hosts: async (socket) => (await fetchMembers(socket)).election.members.map(({ name }) => name),
};

/** Adds the short name `web` for `default/web`, unless another namespace also has a Service of that name. */
function withBareNames(keys: readonly string[]): readonly string[] {
  const keysByName = Map.groupBy(keys, (key) => key.slice(key.indexOf('/') + 1));
  return [...keys, ...[...keysByName].flatMap(([name, sameName]) => (sameName.length === 1 ? [name] : []))];
}

/** Extracts the distinct namespaces from `namespace/name` keys. Skips keys without one, which name `[[address]]` VIPs. */
function namespacesOf(keys: readonly string[]): readonly string[] {
  return [...new Set(keys.flatMap((key) => key.split('/').slice(0, -1)))];
}

async function statusOf(socket: string) {
  return asStatusDocument(await fetchStatus(socket));
}
