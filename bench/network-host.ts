import { execFileSync } from 'node:child_process';
import { ManagedAddresses } from '../src/iface/io/managed-addresses.ts';
import { Rtnetlink } from '../src/iface/io/netlink/rtnetlink.ts';
import { RoutedDriver } from '../src/iface/io/routed-driver.ts';
import { Wire } from '../src/iface/io/wire.ts';
import { peerOf, toRemoval } from '../src/iface/programming/anchor.ts';
import type { AddressRequest, DesiredAddress, IfIndex, ProbeCandidate } from '../src/iface/types.ts';
import { arpNdpSenderOf } from '../src/iface/wire/arp-ndp-sender.ts';
import { CoordinatorDriver } from '../src/layer2-coordinator/io/coordinator-driver.ts';
import { FAMILY_BITS, type Ip, ipFromNumber, ipToNumber } from '../src/lib/ip.ts';
import { SILENT_LOGGER } from '../src/lib/log/logger.ts';
import { NO_NODE_RULES } from '../src/placement/node-rules.ts';
import { median } from './harness.ts';

/**
 * `network-host.ts COMMAND FAMILY LOCAL VIRTUAL [ROUNDS]`: runs the network layer of lbd as the daemon does, inside a lab
 * host, with LOCAL and VIRTUAL addresses. Prints one JSON document. The addresses stay, so that the next command finds them
 * as after a restart.
 *
 *   program   adds all to an empty host, after it has probed the local ones in advance, as lbd does for the next free
 *             addresses; the times in milliseconds
 *   restart   takes over what an earlier process left: milliseconds from its first look at the kernel
 *   renew     processor time of one renewal of all, in milliseconds, for each of ROUNDS
 *   repair    how long a deleted address is missing, for each of ROUNDS
 *   relink    how long after kube-lb0 was deleted its last address is back, for each of ROUNDS
 */
const [command, familyName, localCount, virtualCount, rounds = '1'] = process.argv.slice(2);
const family = familyName === 'v6' ? 'v6' : 'v4';
const FIRST = {
  v4: { local: '10.77.64.0', virtual: '198.18.0.0' },
  v6: { local: 'fd00:77::1:0', virtual: 'fd00:78::' },
};
const ROUNDS = Number(rounds);
const LIFETIME_MS = 30_000;
/** Lifetime of the added addresses: long enough for all following commands. */
const ADDED_LIFETIME_MS = 600_000;
/** By then, adopted addresses have been announced. */
const QUIET_MS = 500;
const IDLE_CPU_MS = 5;
const QUIET_LOOKS = 20;
/** How often to look whether the kernel has confirmed a renewal. */
const LOOK_MS = 5;

const local = addresses(FIRST[family].local, Number(localCount));
const virtual = addresses(FIRST[family].virtual, Number(virtualCount));
/** Addresses from the kernel's notifications since this set was last emptied. */
const told = new Set<Ip>();
let onAdvertised: () => void = () => {};

const rtnetlink = new Rtnetlink({
  logger: SILENT_LOGGER,
  onChange: (changes) => {
    localDriver.kernelChanged(changes);
    virtualDriver.kernelChanged(changes);
    for (const { ip } of changes.addresses.present) told.add(ip);
    onAdvertised();
  },
});
const wire = new Wire({
  logger: SILENT_LOGGER,
  onFrame: (ifIndex, message, at, hasWaited) =>
    failover.frameReceived(ifIndex, arpNdpSenderOf(message), at, hasWaited),
});
const managedAddresses = new ManagedAddresses({ file: '/run/lab-addresses.json', logger: SILENT_LOGGER });
const lifetimeMs = command === 'program' ? ADDED_LIFETIME_MS : LIFETIME_MS;
const settings = { prefix: 'host', lifetimeMs } as const;
/** Number of local addresses held since `program` began. */
let heldLocal = 0;
const failover = new CoordinatorDriver({
  rtnetlink,
  wire,
  managedAddresses,
  settings,
  rules: { interfaces: [] },
  logger: SILENT_LOGGER,
  onReport: ({ report }) => {
    if (report.kind === 'held') heldLocal += 1;
    onAdvertised();
  },
  onVipsChanged: () => onAdvertised(),
  onReachability: () => {},
  onAddressFree: () => onAdvertised(),
});
const localDriver = failover.layer2Driver;
const virtualDriver = new RoutedDriver({
  rtnetlink,
  managedAddresses,
  settings: { interface: 'kube-lb0', type: 'auto', routes: undefined },
  logger: SILENT_LOGGER,
});

const startedMs = performance.now();
await rtnetlink.start();
if (command === 'program') print(await program());
else if (command === 'restart') print(await restart());
else if (command === 'renew') print(await renew());
else if (command === 'repair') print(await repair());
else if (command === 'relink') print(await relink());
else throw new Error(`no command "${command}"`);
process.exit(0);

/** Adds local, then virtual addresses, until the kernel has acknowledged the last one. */
async function program(): Promise<unknown> {
  localDriver.start();
  plan(
    [],
    local.map((ip) => ({ ip, urgency: 'now' })),
  );
  await until(() => localDriver.availabilityOf(local.at(-1) as Ip).kind === 'usable');
  await until(() => local.every((ip) => localDriver.availabilityOf(ip).kind === 'usable'));
  const started = performance.now();
  plan(desiredLocal(), []);
  await until(() => heldLocal === local.length);
  const localMs = performance.now() - started;
  planVirtual();
  await until(() => heldVirtual() === virtual.length);
  const totalMs = performance.now() - started;
  return { localMs, virtualMs: totalMs - localMs, totalMs };
}

async function restart(): Promise<unknown> {
  takeOver();
  const heldMs = performance.now() - startedMs;
  const held = localDriver.statuses().filter(({ state }) => state === 'held').length + heldVirtual();
  // Long enough for writes that follow from this.
  await sleep(QUIET_MS);
  return { heldMs, held };
}

async function renew(): Promise<unknown> {
  takeOver();
  await quiet();
  const cpuMs: number[] = [];
  for (let round = 0; round <= ROUNDS; round++) {
    const renewedAt = localDriver.lastRenewedAt();
    const before = process.cpuUsage();
    localDriver.reconfigure(settings, { interfaces: [] });
    // lbd ignores the kernel's notifications of its own renewals, so that none comes here.
    while (localDriver.lastRenewedAt() === renewedAt) await sleep(LOOK_MS);
    const { user, system } = process.cpuUsage(before);
    // Skip the first round, in which V8 compiles the code.
    if (round > 0) cpuMs.push((user + system) / 1000);
    await quiet();
  }
  return { cpuMs: median(cpuMs), lifetimeMs: localDriver.lifetimeMs() };
}

async function repair(): Promise<unknown> {
  takeOver();
  await quiet();
  const backMs: number[] = [];
  for (let round = 0; round <= ROUNDS; round++) {
    const ip = local[Math.floor((local.length * round) / (ROUNDS + 1))] as Ip;
    const started = performance.now();
    const place = { ifIndex: nicIndex('eth0'), ip, prefixLength: FAMILY_BITS[family] };
    told.clear();
    await ask([toRemoval({ ...place, ...peerIn(place) })]);
    await until(() => told.has(ip));
    if (round > 0) backMs.push(performance.now() - started);
    await quiet();
  }
  return { backMs: median(backMs) };
}

async function relink(): Promise<unknown> {
  takeOver();
  await until(() => heldVirtual() === virtual.length);
  const backMs: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    await quiet();
    told.clear();
    execFileSync('ip', ['link', 'delete', 'kube-lb0']);
    const started = performance.now();
    await until(() => virtual.every((ip) => told.has(ip)));
    backMs.push(performance.now() - started);
  }
  return { backMs: median(backMs) };
}

function peerIn(place: Parameters<typeof peerOf>[0]): { readonly peer?: Ip } {
  const peer = peerOf(place);
  return peer === undefined ? {} : { peer };
}

/** Starts the drivers as the daemon does, with a plan for all addresses. */
function takeOver(): void {
  localDriver.start();
  plan(desiredLocal(), []);
  planVirtual();
}

function plan(plannedVips: readonly DesiredAddress[], ipsToProbe: readonly ProbeCandidate[]): void {
  const electionInput = { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true };
  failover.dispatch({ kind: 'plan-changed', electionInput, plannedVips, ipsToProbe });
}

function desiredLocal(): readonly DesiredAddress[] {
  return local.map((ip) => ({ ip, services: ['default/bench'] }));
}

function planVirtual(): void {
  const bits = FAMILY_BITS[family];
  const desired = virtual.map((ip) => ({
    ip,
    services: ['default/bench'],
    route: { network: ip, length: bits },
    placement: 'here' as const,
    reason: undefined,
  }));
  if (desired.length > 0) virtualDriver.plan(desired, true);
}

function heldVirtual(): number {
  return virtualDriver.linkStatus().addresses;
}

async function ask(requests: readonly AddressRequest[]): Promise<void> {
  const failed = (await rtnetlink.apply(requests)).find(({ ok }) => !ok);
  if (failed !== undefined) throw new Error(JSON.stringify(failed));
}

function nicIndex(name: string): IfIndex {
  const link = rtnetlink
    .observed()
    .links.values()
    .find((candidate) => candidate.name === name);
  if (link === undefined) throw new Error(`no NIC ${name}`);
  return link.index;
}

function addresses(first: string, count: number): readonly Ip[] {
  const base = ipToNumber(first as Ip);
  return Array.from({ length: count }, (_, index) => ipFromNumber(family, base + BigInt(index)));
}

/** Checks `isDone` after each notification from the kernel. */
function until(isDone: () => boolean): Promise<void> {
  return new Promise((resolve) => {
    onAdvertised = () => {
      if (!isDone()) return;
      onAdvertised = () => {};
      resolve();
    };
    onAdvertised();
  });
}

/** Resolves when this process is idle. On a busy machine even that takes more processor time, so it looks some times at most. */
async function quiet(): Promise<void> {
  for (let look = 0; look < QUIET_LOOKS; look++) {
    const before = process.cpuUsage();
    await sleep(QUIET_MS);
    const { user, system } = process.cpuUsage(before);
    if ((user + system) / 1000 < IDLE_CPU_MS) return;
  }
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

function print(result: unknown): void {
  process.stdout.write(`${JSON.stringify(result)}\n`);
}
