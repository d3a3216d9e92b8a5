/** Finds other programs on lbd's gossip and metrics ports. It binds nothing, so it cannot disturb an lbd that is starting. */

import { statSync } from 'node:fs';
import { basename } from 'node:path';
import type { Config } from '../../config/types.ts';
import { familyOf, type Ip, prefixContains } from '../../lib/ip.ts';
import { type Listener, listeners, ownerOf, type Program, runningPrograms } from '../doctor/processes.ts';
import { error, type Section, warning } from './check-report.ts';

type PortConflict = {
  readonly listener: Listener;
  readonly owner: Program | undefined;
  readonly text: string;
  readonly remedy: string;
};

export function checkPorts(config: Config, proc = '/proc'): Section {
  const programs = runningPrograms(proc);
  const conflicts = portConflicts(config, listeners(proc), ({ inode }) => ownerOf(inode, programs, proc))
    // Only root sees which process has a socket. Other users recognise the daemon by its UID.
    .filter(({ owner, listener }) => owner !== undefined || !mayBeDaemonUid(listener.uid, config));
  const portByText = new Map(
    conflicts.map(({ text, remedy, listener }) => [`${text}: ${remedy}.`, listener.port]),
  );
  // lbd runs without its metrics, and keeps trying their port.
  const remarks = Array.from(portByText, ([text, port]) =>
    port === config.gossip?.port ? error(text) : warning(text),
  );
  return { title: 'Ports', remarks };
}

/** Lists the sockets that keep lbd from listening, except those that are known to be lbd's. */
export function portConflicts(
  config: Pick<Config, 'gossip' | 'metrics'>,
  sockets: readonly Listener[],
  findOwner: (listener: Listener) => Program | undefined,
): readonly PortConflict[] {
  return sockets.flatMap((listener) => {
    const remedy = remedyFor(listener, config);
    if (remedy === undefined) return [];
    const owner = findOwner(listener);
    if (owner?.name === 'lbd') return [];
    const program = owner === undefined ? 'another program' : `${fileName(owner)} (pid ${owner.pid})`;
    return {
      listener,
      owner,
      text: `${program} is using ${listener.protocol} port ${listener.port}`,
      remedy,
    };
  });
}

/** Undefined if the socket is not in lbd's way. */
function remedyFor(
  { protocol, ip, port }: Listener,
  { gossip, metrics: { listen } }: Pick<Config, 'gossip' | 'metrics'>,
): string | undefined {
  if (port === gossip?.port) {
    const isOnBoundIp = gossip.bind.some(
      (prefix) => prefixContains(prefix, ip) || covers(ip, prefix.network),
    );
    if (gossip.bind.length === 0 || isOnBoundIp)
      return 'set [gossip] port to a free port, the same on all hosts';
  }
  if (protocol === 'TCP' && port === listen?.port && (covers(ip, listen.ip) || covers(listen.ip, ip)))
    return 'set [metrics] listen to a free port';
  return undefined;
}

/** Whether a socket on `bound` also occupies `ip`. By default, the IPv6 wildcard includes IPv4. */
function covers(bound: Ip, ip: Ip): boolean {
  return bound === ip || bound === '::' || (bound === '0.0.0.0' && familyOf(ip) === 'v4');
}

/** The daemon owns its control socket. If this user cannot even see that socket, any UID may be the daemon's. */
function mayBeDaemonUid(uid: number, { control }: Config): boolean {
  try {
    return statSync(control.socket, { throwIfNoEntry: false })?.uid === uid;
  } catch {
    return true;
  }
}

/** The name of the program's executable. Some programs, such as Node, give their threads other names. */
function fileName({ name, command }: Program): string {
  return basename(command.split(' ')[0] ?? '') || name;
}
