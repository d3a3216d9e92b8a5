import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Ip } from '../../src/lib/ip.ts';
import { seededRandom } from '../../src/lib/prng.ts';
import { type Fault, MAX_RETURN_STAGGER_MS, randomFault, scheduleFaults } from './support/fault-plan.ts';
import type { SimHost } from './support/host.ts';
import { clusterAtRest, disagreement, forSeeds, seeds } from './support/scenario.ts';

/**
 * With a gateway, clients of a VIP network lose no more in a fault than clients of an ordinary VIP. Each seed draws two faults in a row.
 * They hit hosts with a VIP network and a management network, and then hosts that have the VIPs, gossip and pods on one network.
 */

const TICK_MS = 20;
const RECOVERY_MS = 15_000;
/** The worlds draw different random numbers, and one may need a failover that the other has behind it. */
const PER_FAULT_MS = 600;
/** The accepted difference: a host takes seconds to notice that its port on the VIP network is silent, or that it cannot send gossip. */
const SILENT_PORT_MS = 4_500;

type Case = {
  readonly seed: number;
  readonly hosts: number;
  readonly policy: 'Cluster' | 'Local';
  readonly faults: readonly Fault[];
  /** The names of the VIPs' owners at the start. Default: as the hash places them. */
  readonly owners?: ReadonlyMap<Ip, string>;
};

/** Returns for how long new connections to each VIP failed, how often it moved, and the owners when the last fault began. */
function run({ seed, hosts, policy, faults, owners }: Case, isVipNetwork: boolean) {
  const network = isVipNetwork && ({ isVipNetwork, management: 'segment', managementGateway: true } as const);
  // No VIP expires during a fault, because that depends on the phase of its renewals.
  const host = { reference: true, lifetimeMs: 120_000 };
  const options = { seed, hosts, addresses: 2 * hosts, gateway: true, host };
  const cluster = clusterAtRest({ ...options, ...network });
  const { world, ips } = cluster;
  // Half of the Services have one pod. The others have two, so that a Local VIP has a standby.
  const podsOf = (ip: Ip): readonly SimHost[] => {
    const index = ips.indexOf(ip);
    return (index < hosts ? [index] : [index, index + 1]).map((each) => world.host(each % hosts));
  };
  if (owners !== undefined) {
    world.want(ips, (ip) => (owners.has(ip) ? new Set([owners.get(ip) ?? '']) : undefined));
    world.run(3_000);
  }
  world.want(ips, (ip) => (policy === 'Local' ? new Set(podsOf(ip).map(({ name }) => name)) : undefined));
  world.run(3_000);
  const reaches = (from: SimHost, to: SimHost): boolean => {
    const link = world.mainLink;
    const [lan, one, other] = [world.lanOf(link), from.portOn(link), to.portOn(link)];
    return (
      from === to || (policy === 'Cluster' && to.isUp && lan.passes(one, other) && lan.passes(other, one))
    );
  };
  const works = (ip: Ip): boolean => {
    const owner = world.client.servingHost(ip);
    return owner !== undefined && podsOf(ip).some((pod) => reaches(world.host(owner), pod));
  };
  world.invariants.allowsIsolatedOwners = true;
  // A host whose lbd is down cannot remove its VIPs. One without gossip learns from its next probe that a port has returned.
  world.invariants.doubleLimit = (_, owners) =>
    owners.some(({ process }) => process === undefined) ? Number.POSITIVE_INFINITY : 1_200;
  world.measure();
  scheduleFaults(world, faults);
  const lost = ips.map(() => 0);
  const lastOwners = new Map<Ip, string>();
  const endMs =
    Math.max(...faults.map(({ atMs, forMs }) => atMs + forMs)) + MAX_RETURN_STAGGER_MS + RECOVERY_MS;
  for (let ms = 0; ms < endMs; ms += TICK_MS) {
    world.run(TICK_MS);
    for (const [index, ip] of ips.entries()) {
      if (!works(ip)) lost[index] = (lost[index] ?? 0) + TICK_MS;
      const owner = world.client.servingHost(ip);
      if (owner !== undefined && ms < (faults.at(-1)?.atMs ?? 0)) lastOwners.set(ip, world.host(owner).name);
    }
  }
  assert.equal(disagreement(cluster), undefined);
  return { lost, lastOwners, moves: ips.map((ip) => world.client.judge.record(ip).moves) };
}

function allowanceMs(fault: Fault): number {
  return (fault.link === 'data' && isSilent(fault)) || fault.kind === 'cannot send'
    ? SILENT_PORT_MS
    : PER_FAULT_MS;
}

/** Only lbd can react on a VIP network to what happens on the other one, or notice there that a silent port has returned. */
function needsLbd(crash: Fault, other: Fault): boolean {
  const isOfHost = other.host === crash.host || other.kind.startsWith('switch');
  return crash.kind === 'lbd crashes' && isOfHost && (other.link === 'management' || isSilent(other));
}

function isSilent({ kind }: Fault): boolean {
  return ['dead port', 'cannot send', 'cannot receive', 'switch hangs'].includes(kind);
}

function compare(each: Case): void {
  const { faults } = each;
  const { lost, moves, lastOwners } = run(each, true);
  const ordinary = run(each, false);
  const sharesOutage =
    faults.every(({ link }) => link === 'data') ||
    faults.some(({ link, kind }) => link === 'data' && kind.startsWith('switch'));
  const isWorse = (index: number, ...runs: readonly (typeof ordinary)[]): boolean => {
    // After a short outage, a subnet with three hosts waits less for the owner's port. Its move then resets connections.
    const hasSparedMove =
      each.hosts > 2 && sharesOutage && runs.some((other) => (other.moves[index] ?? 0) > (moves[index] ?? 0));
    const allowed = [
      hasSparedMove ? MAX_RETURN_STAGGER_MS : 0,
      ...faults.map(allowanceMs),
      ...runs.map((other) => other.lost[index] ?? 0),
    ];
    return (lost[index] ?? 0) > allowed.reduce((sum, ms) => sum + ms);
  };
  const suspects = [...lost.keys()].filter((index) => isWorse(index, ordinary));
  if (suspects.length === 0) return;
  // The first fault may have left the ordinary VIP on a host that the second one spares. So start that from the same owners.
  const first = run({ ...each, faults: faults.slice(0, 1) }, false);
  const second = run({ ...each, faults: faults.slice(1), owners: lastOwners }, false);
  const text = faults.map(
    ({ kind, host, link, atMs, forMs }) => `${kind} (h${host}, ${link}, at ${atMs} for ${forMs} ms)`,
  );
  for (const index of suspects)
    assert.ok(
      !isWorse(index, first, second),
      `${text.join(', then ')}: VIP ${index} lost ${lost[index]} ms, not ${ordinary.lost[index]}`,
    );
}

for (const hosts of [1, 2, 3])
  for (const policy of ['Cluster', 'Local'] as const)
    test(`a VIP network loses no more than a subnet, with ${hosts} hosts and the policy ${policy}`, () => {
      forSeeds(seeds(1_000, 150, 6), (seed) => {
        const random = seededRandom(seed * 4 + hosts + (policy === 'Local' ? 2 : 0));
        const first = randomFault(random, hosts, 0);
        const second = randomFault(random, hosts, Math.round(random() * (first.forMs + 8_000)));
        if (needsLbd(first, second) || needsLbd(second, first)) return;
        compare({ seed, hosts, policy, faults: [first, second] });
      });
    });
