/** Reads from the lab what the oracle judges. */

import { readdir } from 'node:fs/promises';
import type { Explanation, MembersDocument, StatusDocument } from '../../../src/daemon/types.ts';
import { readPublished } from '../../support/cluster-status.ts';
import { birdc } from '../../support/routing.ts';
import { kernelLines, statusLines } from '../oracle/snapshot.ts';
import type { Observation, Probes, Route } from '../oracle/types.ts';
import { familyOf, hostAt, POD_PORT, poolOf } from '../plan/addresses.ts';
import type { Machine } from './machine.ts';
import type { World } from './world.ts';

export async function observe(world: World): Promise<Observation> {
  const services = await world.syncProxies();
  const [statuses, addresses, routes, published] = await Promise.all([
    Promise.all(world.running.map(statusWithFacts)),
    Promise.all(world.machines.filter(({ pods }) => pods !== undefined).map(vipsOn)),
    birdc(world.lab.host('router'), 'show', 'route', 'all').then(parseRoutes),
    readPublished(world.lab),
  ]);
  const held = addresses.flat();
  const failbacks = await Promise.all(held.map(({ ip, host }) => failbacksOf(world.machine(host), ip)));
  return {
    nowMs: performance.now(),
    services,
    statuses,
    addresses: held,
    failbacks: failbacks.flat(),
    routes,
    published: published?.vips ?? [],
  };
}

async function failbacksOf(machine: Machine, ip: string): Promise<Observation['failbacks']> {
  if (machine.daemon === undefined) return [];
  const { addresses } = await machine.ask<Explanation>('GET', `explain?subject=${ip}`);
  return addresses
    .flatMap((address) => (address.ip === ip && address.dampers) || [])
    .filter(({ kind }) => kind === 'failback')
    .map(({ flaps, remainingMs }) => ({ ip, host: machine.name, flaps, remainingMs }));
}

async function statusWithFacts(machine: Machine): Promise<StatusDocument> {
  const status = await machine.status();
  if (status.election === undefined) return status;
  const { election } = await machine.ask<MembersDocument>('GET', 'members');
  return { ...status, election: { ...status.election, members: election.members } };
}

async function vipsOn({ name, host }: Machine): Promise<Observation['addresses']> {
  const { stdout } = await host.run(['ip', '-oneline', 'addr']);
  const ips = stdout.match(/(?<= inet6? )[^/ ]+/g) ?? [];
  return [...new Set(ips)].filter((ip) => poolOf(ip) !== undefined).map((ip) => ({ ip, host: name }));
}

/** BIRD prints a prefix only before its first path. */
function parseRoutes(table: string): readonly Route[] {
  let prefix = '';
  return table
    .split(/^(?=\S* +unicast )/m)
    .slice(1)
    .map((path) => {
      prefix = /^\S+/.exec(path)?.[0] ?? prefix;
      const nextHop = /next_hop: (\S+)/.exec(path)?.[1] ?? '';
      return {
        prefix,
        host: hostAt(nextHop) ?? nextHop,
        communities: path.match(/(?<=\()\d+,\d+(?=\))/g) ?? [],
      };
    });
}

export function probesOf(world: World): Probes {
  const { agents, lab } = world;
  const client = lab.host('client');
  return {
    client: agents.client,
    async answering(ip, network) {
      const { macs, error } = await agents[network]({ kind: 'resolve', ip });
      if (macs === undefined) throw new Error(`cannot resolve ${ip}: ${error}`);
      return macs.map(
        (mac) => lab.hosts.find(({ plan }) => plan.nics.some((nic) => nic.mac === mac))?.name ?? mac,
      );
    },
    async sourceOfPod(host, from) {
      const ip = familyOf(from) === 'v4' ? client.ip : client.ip6;
      const reply = await world
        .machine(host)
        .pods?.({ kind: 'connect', protocol: 'TCP', ip, port: POD_PORT, from });
      return reply?.peer;
    },
    async sourceOfHost(host, to) {
      const { stdout } = await lab.host(host).run(['ip', 'route', 'get', to], { mayFail: true });
      return / src (\S+)/.exec(stdout)?.[1];
    },
  };
}

const LIST_NETWORK = `ip -oneline addr | cut -d' ' -f2-; ip -oneline route show table all; ip neigh show nud permanent
  for family in 4 6; do ip -$family rule | sed "s/^/v$family rule /"; done
  cd /proc/sys/net/ipv4/conf; grep . eth*/src_valid_mark eth*/promote_secondaries`;

export async function kernelOf({ host }: Machine): Promise<readonly string[]> {
  const output = async (command: string) => (await host.run(['sh', '-c', command])).stdout;
  const [links, network, ruleset] = await Promise.all([
    output('ip -json link'),
    output(LIST_NETWORK),
    output('nft --stateless list ruleset'),
  ]);
  return kernelLines(JSON.parse(links), network, ruleset);
}

export async function kernelAndStatusOf(machine: Machine): Promise<readonly string[]> {
  return [...(await kernelOf(machine)), ...statusLines(await machine.status())];
}

export async function usageOf(machine: Machine): Promise<string> {
  const proc = `/proc/${(await machine.status()).lbd.pid}`;
  const memory = (await machine.host.readFile(`${proc}/status`)).match(/^(VmRSS|RssAnon).*/gm) ?? [];
  const descriptors = await readdir(machine.host.outside(`${proc}/fd`));
  return `${machine.name}: ${memory.join(', ').replace(/:\s+/g, ' ')}, ${descriptors.length} descriptors`;
}
