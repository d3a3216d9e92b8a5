import type { Config } from '../../../config/types.ts';
import { automaticPaths } from '../../../iface/automatic-paths.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import type { KernelState } from '../../../iface/host/observed.ts';
import { isRoutedLink } from '../../../iface/routed/routed-link.ts';
import type { ReturnPath } from '../../../iface/source-routing.ts';
import type { Ip } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import type { BgpPeerStatus } from '../../types.ts';
import { automaticSettings } from './source-routing-settings.ts';

export type AutomaticRoutingOptions = {
  readonly config: () => Config;
  readonly host: () => HostView;
  readonly observed: () => Pick<KernelState, 'links' | 'routes'>;
  readonly isNode: () => boolean;
  /** Whether the IP belongs to a cluster host. Such a host forwards other hosts' connections, and is not their router. */
  readonly isHostIp: (ip: Ip) => boolean;
};

/** Chooses the routers of this host's automatic return paths. */
export class AutomaticRouting {
  readonly #options: AutomaticRoutingOptions;
  readonly #last = new LastResult<readonly ReturnPath[]>();
  #candidates: readonly ReturnPath[] = [];
  #lostPeers: readonly Ip[] = [];
  #wasNode: boolean | undefined;

  constructor(options: AutomaticRoutingOptions) {
    this.#options = options;
  }

  /** Whether this host has any router that could get a path. */
  get hasRouters(): boolean {
    return this.#candidates.length > 0;
  }

  /** Whether the host has become a node, or ceased to be one, since the last call of `paths()`. */
  get hasRoleChanged(): boolean {
    return this.#wasNode !== undefined && this.#wasNode !== this.#options.isNode();
  }

  paths(configured: readonly ReturnPath[]): readonly ReturnPath[] {
    const { isHostIp } = this.#options;
    const [config, host, { links, routes }] = [
      this.#options.config(),
      this.#options.host(),
      this.#options.observed(),
    ];
    // The link of routed VIPs outlasts a restart and a drain, as their connections do.
    const hasRoutedVips = links.values().some(isRoutedLink);
    this.#wasNode = this.#options.isNode();
    this.#candidates = this.#last.of([config, host, routes, hasRoutedVips, this.#wasNode], () =>
      automaticPaths(
        automaticSettings(config, hasRoutedVips, this.#wasNode),
        host,
        { links: [...links.values()], routes },
        configured,
      ),
    );
    return this.#candidates.flatMap(({ automatic, ...path }) => {
      const { gateway } = path;
      if (automatic === undefined || gateway === undefined || isHostIp(gateway)) return [];
      return { ...path, automatic: { ...automatic, isSuspect: this.#lostPeers.includes(gateway) } };
    });
  }

  /** A client that only receives would never show that its router has died, so lbd probes the peers that have lost their session. */
  peersChanged(peers: readonly Pick<BgpPeerStatus, 'address' | 'state' | 'sessions'>[]): void {
    this.#lostPeers = peers.flatMap(({ address, state, sessions }) =>
      sessions > 0 && state !== 'established' ? (address ?? []) : [],
    );
  }
}
