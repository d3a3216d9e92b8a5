import type { Ip } from '../../../src/lib/ip.ts';
import { excludingSelector } from '../../../src/placement/node-choice.ts';
import type { Client } from './client.ts';
import type { SimHost } from './host.ts';
import type { World } from './world.ts';

const CHECK_EVERY_MS = 170;
/** A host counts as running if it got the CPU this recently, so starved hosts count. */
const RAN_WITHIN_MS = 1_000;

/**
 * Safety rule 12: if some host could serve a VIP, some host does. From now on, throws when a client gets no answer for `limitMs`
 * although the same host could serve it all that time. A host could if it is eligible and knows that, runs, reaches the client, and exchanges gossip with
 * another such host. The last condition leaves out the exceptions of docs/design/failover.md. It does not apply to a single
 * host, nor to the owner among two.
 */
export function forbidOrphans(world: World, limitMs: number): void {
  const { lan } = world;
  const ranAt = new Map<SimHost, number>();
  /** By client and VIP: since when each host could have served it. */
  const orphans = new Map<string, Map<SimHost, number>>();

  const isUsable = (host: SimHost, client: Client): boolean =>
    host.isUp &&
    host.process !== undefined &&
    world.now - (ranAt.get(host) ?? Number.NEGATIVE_INFINITY) < RAN_WITHIN_MS &&
    lan.passes(host.port, client.port) &&
    lan.passes(client.port, host.port);
  const areTalking = (one: SimHost, other: SimHost): boolean =>
    one !== other && lan.carriesGossip(one.port, other.port) && lan.carriesGossip(other.port, one.port);
  const needsNoPeer = ({ process, name }: SimHost, ip: Ip): boolean =>
    world.hosts.length === 1 ||
    (world.hosts.length === 2 && process?.election.ownership.claims().get(ip)?.owner === name);
  const isEligible = (host: SimHost, ip: Ip): boolean =>
    [world.plan(), host.plan].every(
      ({ electionInput }) => electionInput.addresses.get(ip)?.nodes?.has(host.name) ?? true,
    ) &&
    [world.labels, host.view().electionInput.nodeRules].every(
      ({ labels }) => excludingSelector(world.choiceOf(ip), labels?.get(host.name)) === undefined,
    ) &&
    host.process?.check?.state.isPassing !== false &&
    host.process?.election.swim.self.meta.drained === false;

  const check = (): void => {
    for (const host of world.hosts) if (host.isRunning) ranAt.set(host, world.now);
    for (const client of world.clients)
      for (const ip of world.plan().electionInput.addresses.keys()) {
        const key = `${client.port} ${ip}`;
        const before = orphans.get(key);
        orphans.delete(key);
        if (client.judge.record(ip).answering.size > 0) continue;
        const usable = world.hosts.filter((host) => isUsable(host, client));
        const able = usable.filter(
          (host) =>
            isEligible(host, ip) && (needsNoPeer(host, ip) || usable.some((one) => areTalking(host, one))),
        );
        const since = new Map(able.map((host) => [host, before?.get(host) ?? world.now]));
        orphans.set(key, since);
        for (const [{ name }, at] of since)
          if (world.now - at > limitMs)
            throw new Error(
              `seed ${world.seed}, ${world.now.toFixed(0)} ms: ${name} could have served ${ip} for ${limitMs} ms`,
            );
      }
    world.queue.in(CHECK_EVERY_MS, check);
  };
  check();
}
