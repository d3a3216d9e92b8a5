import assert from 'node:assert/strict';
import type { Explanation } from '../../src/daemon/types.ts';
import { LongConnections } from './clients/long-connections.ts';
import { Cluster, type ClusterOptions } from './cluster.ts';
import type { NewService } from './lab/lab-api.ts';
import type { LabHost } from './lab/lab-host.ts';
import { listed } from './nft-listing.ts';
import { POOL } from './scenario.ts';
import { Nodes, type Policy } from './stand-ins/kube-proxy.ts';
import { unixRequest } from './unix-http.ts';
import { waitFor } from './wait.ts';

/** Of so many connections, each of three hosts gets at least one, except in one of 100 million runs. */
export const CONNECTIONS = 48;
/** Listing a map of 1,021 elements takes CPU time from the hosts. */
export const TABLE_POLL_MS = 200;
export const TCP_AND_UDP = ['TCP', 'UDP'].map((protocol) => ({
  name: protocol.toLowerCase(),
  protocol,
  port: 80,
}));

/** Nodes with a pod each, for tests of `spread`. */
export class SpreadLab {
  readonly cluster: Cluster;
  readonly nodes: Nodes;

  private constructor(cluster: Cluster, nodes: Nodes) {
    this.cluster = cluster;
    this.nodes = nodes;
  }

  /** Without lbd on any host. Default: three hosts with `spread`, and a pool with both families. */
  static async start(options: Partial<ClusterOptions> = {}): Promise<SpreadLab> {
    const cluster = await Cluster.start({
      hosts: 3,
      toml: '[local]\nspread = true\n',
      pool: [...POOL, 'fd77::200-fd77::220'],
      ...options,
    });
    try {
      return new SpreadLab(cluster, await Nodes.start(cluster.hosts));
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  /** Creates a Service. Resolves when all hosts have a share of its VIP and the rules for it. */
  async serve(service: NewService, policy: Policy = 'Local') {
    const { ip, owner } = await this.cluster.serve(service);
    await this.nodes.serve({ [ip]: policy });
    await this.untilSharedBy(ip, this.cluster.hosts.length);
    const table = `${ip.includes(':') ? 'ip6' : 'ip'} lbd-spread`;
    for (const host of this.cluster.hosts)
      await waitFor(async () => (await listed(host, `table ${table}`)).includes(` . ${ip} `), {
        describe: `${host.name} to search for connections to ${ip}`,
        everyMs: TABLE_POLL_MS,
      });
    return { ip, owner };
  }

  /** Waits until the owner's kernel divides new connections among so many hosts; resolves with `sharesOn()`. */
  untilSharedBy(ip: string, count: number): Promise<ReadonlyMap<string, number>> {
    return waitFor(
      async () => {
        const owner = await this.cluster.ownerOf(ip);
        const shares = await sharesOn(owner, ip);
        return shares.size === count && (await isSpreading(owner, ip)) && shares;
      },
      { describe: `shares of ${ip} for ${count} hosts`, everyMs: TABLE_POLL_MS },
    );
  }

  connect(ip: string, count = CONNECTIONS): Promise<LongConnections> {
    return LongConnections.open(this.cluster.client, ip, count);
  }

  /** Gives the client eight more addresses. */
  async addClients(family: 'IPv4' | 'IPv6' = 'IPv4'): Promise<readonly string[]> {
    const [prefix, length] = family === 'IPv4' ? ['10.77.0.', 24] : ['fd77::', 64];
    const ips = Array.from({ length: 8 }, (_, index) => `${prefix}${101 + index}`);
    await this.cluster.client.ipBatch(ips.map((ip) => `addr replace ${ip}/${length} dev eth0 nodad`));
    return ips;
  }

  /** Disconnects a host for a while. Asserts that the connections which it or its pod served are lost, and no others. */
  async assertLosesOnlyItsOwn(ip: string, dead: LabHost): Promise<void> {
    const { cluster, nodes } = this;
    await nodes.resetConnections();
    const connections = await this.connect(ip);
    const { served, hanging } = await nodes.connectionsOn(dead);
    assert.ok(served > 0 && served + hanging < CONNECTIONS, `${served} served, ${hanging} on its pod`);
    await cluster.lab.segment().disconnect(dead);
    try {
      await connections.closeAndAssert({ ended: served, hanging });
    } finally {
      await cluster.lab.segment().connect(dead);
    }
    await cluster.joined();
    await cluster.settled();
  }

  close(): Promise<void> {
    return this.cluster.close();
  }
}

export { listed };

/** Whether the host's kernel passes connections to the VIP on. */
export async function isSpreading(host: LabHost, ip: string): Promise<boolean> {
  return (await listed(host, `set netdev lbd addresses-${ip.includes(':') ? 'v6' : 'v4'}`)).includes(
    `${ip} `,
  );
}

/** The chain of each host with a share of the VIP (`here`, `to-10.77.0.12`), and the new connections that it has counted for all VIPs. */
export async function sharesOn(owner: LabHost, ip: string): Promise<ReadonlyMap<string, number>> {
  const table = await listed(owner, 'table netdev lbd');
  // The owner has a map for each set of hosts.
  const index = new RegExp(`\\s${RegExp.escape(ip)} \\. \\w+ \\. \\d+ : goto \\w+s-(\\d+)`).exec(table)?.[1];
  const buckets = new RegExp(`map hosts-${index} \\{[^}]*\\}[^}]*\\}`).exec(table)?.[0] ?? '';
  const chains = new Set([...buckets.matchAll(/goto ([\w.-]+)/g)].map(([, chain = '']) => chain));
  const counted = table.matchAll(/chain ([\w.-]+) \{\s+tcp flags syn.*counter packets (\d+)/g);
  return new Map(
    [...counted].flatMap(([, name = '', count]) => (chains.has(name) ? [[name, Number(count)]] : [])),
  );
}

/** What `lbctl explain` on the host says of a VIP. `from`: a client's address and port. */
export async function explain(host: LabHost, ip: string, from?: string) {
  const query = new URLSearchParams({ subject: ip, ...(from === undefined ? {} : { from }) });
  const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', `/v1/explain?${query}`);
  return (JSON.parse(text) as Partial<Explanation>).addresses?.[0] ?? assert.fail(text);
}
