import type { Config } from '../../../config/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../../iface/host/own-address.ts';
import type { Rtnetlink } from '../../../iface/io/netlink/rtnetlink.ts';
import {
  removeSourceRouting,
  type SourceRoutingCleanup,
  SourceRoutingDriver,
} from '../../../iface/io/source-routing-driver.ts';
import type { Target } from '../../../iface/probing/reachability.ts';
import type { HostProbes } from '../../../layer2-coordinator/io/coordinator-driver.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { writeStderr, writeStdout } from '../../../lib/standard-streams.ts';
import type { SocketStore } from '../../../nft/io/table-socket.ts';
import type { AggregateBypass } from './aggregate-bypass.ts';
import type { AutomaticRouting } from './automatic-routing.ts';
import { freeAddressTable, replyMarkTable } from './routing-tables.ts';
import { hairpinSettings, replyMarkMask, sourceRoutingSettings } from './source-routing-settings.ts';

export type SourceRouting = SourceRoutingDriver;

export function sourceRoutingOf(
  config: () => Config,
  rtnetlink: Rtnetlink,
  host: () => HostView,
  bypass: Pick<AggregateBypass, 'wanted' | 'limitError'>,
  automatic: Pick<AutomaticRouting, 'paths'>,
  reachability: HostProbes,
  socket: (name: string) => SocketStore,
  logger: Logger,
): SourceRouting {
  const { table, readTraffic } = replyMarkTable(socket('reply-marks'), logger);
  // A probe needs a source IP in the router's subnet. One that was never sent must not count as unanswered.
  const canProbe = ({ ip, ifIndex }: Target) =>
    host().nics.some((nic) => nic.ifIndex === ifIndex && sourceAddressFor(host(), nic, ip) !== undefined);
  return new SourceRoutingDriver({
    settings: () => sourceRoutingSettings(config()),
    hairpinSettings: () => hairpinSettings(config()),
    automaticPaths: (configured) => automatic.paths(configured),
    host,
    routes: () => rtnetlink.observed().routes,
    bypass,
    freeAddresses: freeAddressTable(socket('free-addresses'), logger),
    marks: { mask: () => replyMarkMask(config()), table },
    routerEvidence: {
      readTraffic,
      probe: (targets) => reachability.watch('return paths', targets.filter(canProbe)),
      probed: reachability.of,
    },
    logger,
  });
}

/** Removes the rules and routes of source routing from the host, and prints a line for each. */
export async function cleanUpSourceRouting(): Promise<SourceRoutingCleanup> {
  const cleanup = await removeSourceRouting();
  for (const text of cleanup.removed) writeStdout(`removed ${text}\n`);
  for (const text of cleanup.failures) writeStderr(`cannot ${text}\n`);
  return cleanup;
}
