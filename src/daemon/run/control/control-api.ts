import { parseSeed } from '../../../config/seed.ts';
import type { ConfigListing } from '../../../config/types.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Steps } from '../../../lib/steps.ts';
import type { GossipController } from '../../controllers/gossip/gossip-controller.ts';
import { ControlRefusal } from '../../messages/control-refusal.ts';
import type { RebalanceDocument, RebalanceResult } from '../../messages/rebalance-document.ts';
import type { Client } from '../../status/explain.ts';
import {
  type BgpDocument,
  type DrainStatus,
  type EventsDocument,
  type Explanation,
  type FlowCounts,
  type ForgetStatus,
  type MembersDocument,
  type PoolsDocument,
  type ProbeDocument,
  type ReadinessDocument,
  type ReassignDocument,
  type ReloadDocument,
  STATUS_VERSION,
  type StatusDocument,
  type WireDocument,
} from '../../types.ts';
import type { ControlApi } from './control-server.ts';

/** The daemon functions behind the control socket's routes. */
export type ControlHandlers = {
  readonly status: () => Iterator<void, StatusDocument>;
  readonly config: () => ConfigListing;
  readonly readiness: () => Omit<ReadinessDocument, 'version'>;
  /** Explains a VIP or Service and, given a `client`, which host serves that client. Throws `ControlRefusal` for an unknown subject. */
  readonly explain: (subject: string, client: Client | undefined) => Explanation;
  /** Returns undefined if gossip is not configured. */
  readonly gossip: () => GossipController | undefined;
  /** Drains or undrains this host. Resolves after saving the new state to disk. `drainStatus()` reports a failed save. */
  readonly drain: (command: 'drain' | 'undrain') => Promise<void>;
  /** Rebalances the whole cluster, and resolves when the VIPs have moved. */
  readonly rebalance: () => Promise<RebalanceResult>;
  readonly drainStatus: () => DrainStatus;
  /** Counts the connections that this host serves for VIPs of other hosts. */
  readonly countConnections: () => Promise<FlowCounts | undefined>;
  /** Lists all pools, or the named pool with its addresses. Throws `ControlRefusal` for an unknown name. */
  readonly pools: (name: string | undefined) => PoolsDocument;
  /** Gives Services new VIPs. Throws `ControlRefusal` if the allocator refuses, or cannot be asked. */
  readonly reassign: (query: URLSearchParams) => Promise<ReassignDocument>;
  /** Reloads the configuration. Rejects with `ControlRefusal` while lbd is stopping. */
  readonly reload: () => Promise<ReloadDocument>;
  /** The BGP peers and routes for `lbctl bgp`; undefined if `[bgp]` is not configured. */
  readonly bgp: () => Steps<BgpDocument | undefined>;
  /** Forgets a decommissioned host, given by name or IP. Throws `ControlRefusal`. */
  readonly forget: (subject: string) => ForgetStatus;
  /** Lists the log events with an ID above `after`, optionally only those about `subject`. */
  readonly events: (after: number, subject: string | undefined) => EventsDocument;
  /** Sends ARP or NDP probes for the IP and lists who replies. Rejects with `ControlRefusal`. */
  readonly probeAddress: (ip: Ip) => Promise<WireDocument>;
  /** Probes the TCP ports of a VIP through each eligible host. Rejects with `ControlRefusal`. */
  readonly probeVip: (ip: Ip, service: string | undefined) => Promise<ProbeDocument | undefined>;
  readonly logger: Logger;
};

export function controlApi(host: ControlHandlers): ControlApi {
  const runCommand = async (name: 'drain' | 'undrain'): Promise<DrainStatus> => {
    await host.drain(name);
    const status = host.drainStatus();
    host.logger.info({ command: name, ...status }, 'control.command');
    return status;
  };
  return {
    documents: {
      '/v1/status': () => host.status(),
      '/v1/config': () => host.config(),
      '/v1/ready': (): ReadinessDocument => ({ version: STATUS_VERSION, ...host.readiness() }),
      '/v1/members': (): MembersDocument => ({
        version: STATUS_VERSION,
        election: gossipOf(host).members(),
      }),
      '/v1/drain': async (query): Promise<DrainStatus> => {
        const counts = query.has('connections') ? await host.countConnections() : undefined;
        const status = host.drainStatus();
        // A count of 0 would suggest that the drain has cost no connection.
        const mayHaveReset = status.connectionLoss !== undefined && counts?.connections === 0;
        return { ...status, ...counts, ...(mayHaveReset && { connections: undefined }) };
      },
      '/v1/pools': (query) => host.pools(query.get('name') ?? undefined),
      *'/v1/bgp'(): Steps<BgpDocument> {
        const document = yield* host.bgp();
        if (document !== undefined) return document;
        throw new ControlRefusal(
          409,
          'BGP is not configured on this host: add a [bgp] table to its configuration',
        );
      },
      '/v1/events': (query) => {
        const after = query.get('after') ?? '0';
        if (!/^\d{1,15}$/.test(after)) throw new ControlRefusal(400, 'expected ?after=, the id of an event');
        const subject = query.get('subject') || undefined;
        return host.events(Number(after), subject && (parseIp(subject) ?? subject));
      },
      '/v1/explain': (query) => {
        const subject = query.get('subject');
        if (subject !== null && subject !== '') return host.explain(subject, parseClient(query));
        throw new ControlRefusal(400, 'expected ?subject=, a VIP or the name of a Service');
      },
      '/v1/wire': (query): Promise<WireDocument> => host.probeAddress(parseAddress(query)),
      '/v1/probe': (query) => host.probeVip(parseAddress(query), query.get('service') || undefined),
    },
    commands: {
      '/v1/drain': () => runCommand('drain'),
      '/v1/undrain': () => runCommand('undrain'),
      '/v1/rebalance': async (): Promise<RebalanceDocument> => {
        const result = await host.rebalance();
        return { version: STATUS_VERSION, ...host.drainStatus(), ...result };
      },
      '/v1/reload': () => host.reload(),
      '/v1/reassign': (query) => host.reassign(query),
      '/v1/forget': (query): ForgetStatus => {
        const ip = parseIp(query.get('address') ?? '');
        const subject = ip ?? query.get('host');
        if (!subject) throw new ControlRefusal(400, 'expected ?address=, an IP address, or ?host=, a name');
        const status = host.forget(subject);
        host.logger.info({ command: 'forget', ip, member: status.host }, 'control.command');
        return status;
      },
    },
  };
}

function parseAddress(query: URLSearchParams): Ip {
  const ip = parseIp(query.get('address') ?? '');
  if (ip === undefined) throw new ControlRefusal(400, 'expected ?address=, an IP address');
  return ip;
}

function parseClient(query: URLSearchParams): Client | undefined {
  const from = query.get('from');
  if (from === null) return undefined;
  const seed = parseSeed(from, 0);
  const ip = seed && parseIp(seed.host);
  if (ip !== undefined) return { ip, port: seed?.port || undefined };
  throw new ControlRefusal(400, `expected a client, as in 198.51.100.7:40000, got "${from}"`);
}

export function gossipOf({ gossip }: Pick<ControlHandlers, 'gossip'>): GossipController {
  const controller = gossip();
  if (controller !== undefined) return controller;
  throw new ControlRefusal(
    409,
    'gossip is not configured on this host, so it knows no other hosts: add a [gossip] table to its configuration and restart lbd',
  );
}
