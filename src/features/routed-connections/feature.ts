import { setTimeout as sleep } from 'node:timers/promises';
import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { KubeProxyRules } from '../../nft/io/kube-proxy-rules.ts';
import { NO_STORE, TableSocket } from '../../nft/io/table-socket.ts';
import type { Gate } from '../common/gate.ts';
import { PeerHosts } from '../common/peer-hosts.ts';
import type { PeerProbes } from '../keep-connections/feature.ts';
import { testFirewall } from '../keep-connections/io/test-firewall.ts';
import { RingController } from './io/ring-controller.ts';
import { RingTransit } from './io/ring-transit.ts';
import { ringMetrics } from './metrics.ts';

/** `[virtual] keep_connections`: when a router's ECMP set changes, a ring of hosts brings each TCP packet to the host of its connection. */
export function routedConnectionsFeature(
  core: FeatureHost,
  probes: Pick<PeerProbes, 'addCountedVips' | 'sourceFilter'>,
  gate: Gate,
): Feature & { readonly resetDelayMs: (vip: Ip) => number } {
  const controllerOf = (family: Family) =>
    new RingController({
      ...core,
      family,
      gate,
      socket: new TableSocket(core.socket(`ring-${family}`)),
      proxyRules: new KubeProxyRules(),
      hosts: new PeerHosts(core),
      testFirewall,
      sourceFilter: probes.sourceFilter,
      sleep,
      onRoutesReleased: core.changes.emitter('plan-input'),
    });
  const byFamily = { v4: controllerOf('v4'), v6: controllerOf('v6') };
  const controllers = Object.values(byFamily);
  for (const controller of controllers) {
    const schedule = () => controller.schedule();
    core.changes.onAny(['members', 'member-missed', 'host-answers', 'kube-proxy'], schedule);
    gate.onChange(schedule);
  }
  probes.addCountedVips(
    (hasNoRoutes) => new Set(controllers.flatMap((each) => each.detouredVips(hasNoRoutes))),
  );
  const transits = BOTH_FAMILIES.map(
    (family) =>
      new RingTransit({
        ...core,
        family,
        socket: new TableSocket(NO_STORE),
        ringHosts: () => byFamily[family].hosts,
      }),
  );
  return {
    controllers: [...controllers, ...transits],
    async start() {
      await Promise.all(controllers.map((controller) => controller.start()));
    },
    async leave() {
      await Promise.all(controllers.map((controller) => controller.leave()));
    },
    facts: () => ({ ringAddresses: controllers.flatMap(({ joined }) => joined) }),
    resetDelayMs: (ip) => byFamily[familyOf(ip)].resetDelayMs(ip),
    holdsRoute: (ip) => byFamily[familyOf(ip)].holdsRoutes,
    metrics: () => (core.currentConfig().reloadableVirtual.keepConnections ? ringMetrics(controllers) : []),
    connectionLoss() {
      const reason = byFamily.v4.resetReason ?? byFamily.v6.resetReason;
      return reason && `connections to routed VIPs may be reset when routers choose other hosts: ${reason}`;
    },
    explainAddress(ip) {
      const ring = byFamily[familyOf(ip)].explain(ip);
      return ring === undefined ? {} : { ring };
    },
  };
}
