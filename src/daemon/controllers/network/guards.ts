import { NeighbourTables } from '../../../iface/io/neighbour-tables.ts';
import { canSetSrcValidMark } from '../../../iface/io/rp-filter.ts';
import { SysctlGuard } from '../../../iface/io/sysctl-guard.ts';
import { sysctlNeeds } from '../../../iface/sysctl-plan.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Context } from '../context.ts';
import type { Controller } from '../controller.ts';
import type { RoutedSubsystem } from '../routed-subsystem.ts';
import { NicWatch } from './nic-watch.ts';
import type { NetworkSubsystem } from './subsystem.ts';
import { loadOriginalSysctls, saveOriginalSysctls } from './sysctl-record.ts';

/** Interval for noticing that `rp_filter` has changed, which decides whether a NIC needs `src_valid_mark`. */
const RP_FILTER_POLL_S = 1;

export type GuardsSubsystem = ReturnType<typeof buildGuards>;

/** Builds the controllers that enforce ARP sysctls, source routing and the routes for IPVS, and that monitor NICs and neighbour tables. */
export function buildGuards(
  { config, currentConfig, logger, now, changes }: Context,
  { network, routed }: { readonly network: NetworkSubsystem; readonly routed: RoutedSubsystem },
) {
  const { vipModes, sourceRouting } = routed;
  const { directory } = config.state;
  network.neededLinks.previousNics = vipModes.previousNics;
  const nics = new NicWatch({
    config,
    host: network.host,
    observed: network.observed,
    now,
    previousNics: vipModes.previousNics,
  });
  const sysctls: SysctlGuard = new SysctlGuard({
    logger,
    enforce: config.arp.enforceSysctls,
    originals: loadOriginalSysctls(directory),
    onOriginalsChanged: () => saveOriginalSysctls(directory, sysctls.originals(), logger),
  });
  const watchSysctls = (markedNics: readonly string[]): void =>
    sysctls.watch(vipModes.strictArpNicNames(), sysctlNeeds(network.host(), markedNics));
  // Nobody has asked for an automatic path, so a sysctl that lbd may not write for one is no problem.
  const markedNics = () => [
    ...sourceRouting.markedNics(),
    ...sourceRouting
      .automaticMarkedNics()
      .filter((nic) => currentConfig().arp.enforceSysctls && canSetSrcValidMark(nic)),
  ];
  const applyToNics = (): void => {
    watchSysctls(markedNics());
    sourceRouting.hostChanged();
  };
  sourceRouting.onAutomaticChanged(() => watchSysctls(markedNics()));
  changes.on('vip-networks', applyToNics);
  const stopPolling = pollEvery(RP_FILTER_POLL_S, () => {
    if (sourceRouting.followsRpFilter) applyToNics();
  });
  const nicListener: Controller = {
    close: stopPolling,
    reconfigure: ({ arp }) => {
      sysctls.setEnforce(arp.enforceSysctls);
      applyToNics();
    },
    removeAll: async () => watchSysctls([]),
    kernelChanged: ({ links }) => {
      applyToNics();
      // A NIC that was recreated under the same name has the default sysctls again.
      if (links.present.length > 0) sysctls.checkSoon();
    },
  };
  const neighbours = new NeighbourTables({ logger, now });
  const problems = () => {
    const { gateways, obstacles, errors } = sourceRouting.faults();
    return [
      ...gateways.map((reason) => problem('source-routing', { variant: 'gateway', reason })),
      ...obstacles.map((reason) => problem('source-routing', { variant: 'rule', reason })),
      ...errors.map((reason) => problem('source-routing', { variant: 'failed', reason })),
      ...neighbours.fullTables().map((table) => problem('neighbours-full', table)),
    ];
  };
  const controllers: readonly Controller[] = [
    nics,
    sourceRouting,
    sysctls,
    neighbours,
    { problems },
    nicListener,
    network.ipvsRoutes,
    network.sourceRoutes,
  ];
  return { nics, sysctls, controllers, start: applyToNics };
}
