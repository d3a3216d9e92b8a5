import { NeighbourTables } from '../../../iface/io/neighbour-tables.ts';
import { SysctlGuard } from '../../../iface/io/sysctl-guard.ts';
import type { Context } from '../context.ts';
import type { Controller } from '../part.ts';
import type { RoutedSubsystem } from '../routed-subsystem.ts';
import { NicWatch } from './nic-watch.ts';
import type { NetworkSubsystem } from './subsystem.ts';
import { loadSysctlsBefore, saveSysctlsBefore } from './sysctl-record.ts';

export type GuardsSubsystem = ReturnType<typeof buildGuards>;

/** Builds the controllers that enforce ARP sysctls and source routing, and that monitor NICs and neighbour tables. */
export function buildGuards(
  { config, logger, now }: Context,
  { network, routed }: { readonly network: NetworkSubsystem; readonly routed: RoutedSubsystem },
) {
  const { places, sourceRouting } = routed;
  const { directory } = config.state;
  const nics = new NicWatch({
    config,
    host: network.host,
    observed: network.observed,
    now,
    usedBefore: places.previousNics,
  });
  const sysctls: SysctlGuard = new SysctlGuard({
    logger,
    enforce: config.arp.enforceSysctls,
    originals: loadSysctlsBefore(directory),
    onOriginalsChanged: () => saveSysctlsBefore(directory, sysctls.originals(), logger),
  });
  const followNics = (): void => {
    sysctls.watch(places.nicsToGuard());
    sourceRouting.hostChanged();
  };
  const follower: Controller = {
    reconfigure: ({ arp }) => {
      sysctls.setEnforce(arp.enforceSysctls);
      followNics();
    },
    kernelChanged: ({ links }) => {
      followNics();
      // A NIC that was recreated under the same name has the default sysctls again.
      if (links.present.length > 0) sysctls.checkSoon();
    },
  };
  const parts: readonly Controller[] = [
    nics,
    sourceRouting,
    sysctls,
    new NeighbourTables({ logger, now }),
    follower,
  ];
  return { nics, sysctls, parts, start: followNics };
}
