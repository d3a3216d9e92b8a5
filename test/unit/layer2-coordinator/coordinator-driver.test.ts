import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { mock, type TestContext, test } from 'node:test';
import type { Acquisition, MemberName } from '../../../src/election/types.ts';
import { FLAPPING_TRANSITIONS } from '../../../src/iface/host/link-damping.ts';
import { type AddressKey, addressKey, type KernelState } from '../../../src/iface/host/observed.ts';
import type { Layer2Driver, NamedReport } from '../../../src/iface/io/layer2-driver.ts';
import { ManagedAddresses } from '../../../src/iface/io/managed-addresses.ts';
import type { RequestOutcome, Rtnetlink } from '../../../src/iface/io/netlink/rtnetlink.ts';
import type { Wire } from '../../../src/iface/io/wire.ts';
import { IFA_F_SECONDARY, IFF_UP } from '../../../src/iface/netlink/netlink-constants.ts';
import { ANCHOR_IP } from '../../../src/iface/programming/anchor.ts';
import type {
  AddressRequest,
  DesiredAddress,
  KernelAddress,
  Link,
  ProbeCandidate,
} from '../../../src/iface/types.ts';
import { decodeArp } from '../../../src/iface/wire/arp-codec.ts';
import {
  CoordinatorDriver,
  MAX_FOLLOW_UP_EVENTS,
} from '../../../src/layer2-coordinator/io/coordinator-driver.ts';
import { Layer2Coordinator } from '../../../src/layer2-coordinator/layer2-coordinator.ts';
import type { JoinOptions } from '../../../src/layer2-coordinator/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { after, NEVER } from '../../../src/lib/time.ts';
import { NO_NODE_RULES } from '../../../src/placement/node-rules.ts';
import { bootTimeMs } from '../../../src/sys/clock.ts';
import { DeadlineTimer } from '../../../src/sys/deadline-timer.ts';
import { defaultRoute, ETH0, kernelAddress, link } from '../../support/fake-host.ts';
import { waitFor } from '../../support/wait.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;

/** A kernel without address tags, with the real driver, clock and record. Every frame is sent, and none gets a reply. */
class OldKernel {
  readonly directory = mkdtempSync(join(tmpdir(), 'lbd-driver-'));
  readonly addresses = new Map<AddressKey, KernelAddress>();
  readonly asked: string[] = [];
  readonly reports: NamedReport[] = [];
  /** What the kernel answers to an add, by address. */
  readonly errors = new Map<Ip, string>();
  readonly frames: Uint8Array[] = [];
  /** While set, the kernel is busy. */
  busy: Promise<void> | undefined;
  /** Delivers frames that the event loop has not read yet. */
  readBacklog = (): void => {};
  onDampedUpdate = (): void => {};
  failover: CoordinatorDriver;
  links: readonly Link[] = [link(ETH0, 'eth0')];

  constructor(t: TestContext) {
    this.put(kernelAddress(ETH0, '192.0.2.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY));
    this.failover = this.#open();
    t.after(() => {
      this.failover.close();
      rmSync(this.directory, { recursive: true, force: true });
    });
  }

  get driver(): Layer2Driver {
    return this.failover.layer2Driver;
  }

  #open(): CoordinatorDriver {
    const observed = (): KernelState => ({
      links: new Map(this.links.map((each) => [each.index, each])),
      addresses: this.addresses,
      routes: [defaultRoute(ETH0, '192.0.2.1' as Ip)],
      ownRoutes: [],
      connectedRoutes: [],
      hostRoutes: new Set(),
      v6Count: 0,
    });
    const apply = async (requests: readonly AddressRequest[]) => {
      const outcomes = requests.map((request) => this.#apply(request));
      await this.busy;
      return outcomes;
    };
    const send = (_: number, frames: readonly Uint8Array[]) => {
      this.frames.push(...frames);
      return { sent: frames.length, unsent: [] };
    };
    const wire = { watch() {}, unwatch() {}, send, readBacklog: () => this.readBacklog() };
    return new CoordinatorDriver({
      // Only what the driver uses of both.
      rtnetlink: { observed, apply, recheckPodLinks() {} } as unknown as Rtnetlink,
      wire: wire as unknown as Wire,
      managedAddresses: new ManagedAddresses({
        file: this.record,
        logger: SILENT_LOGGER,
        hasProtocolTags: false,
      }),
      settings: { prefix: 'host', lifetimeMs: 30_000 },
      rules: { interfaces: [] },
      logger: SILENT_LOGGER,
      onReport: (report) => void this.reports.push(report),
      onVipsChanged: () => {},
      onDampedUpdate: () => this.onDampedUpdate(),
      onReachability: () => {},
      onAddressFree: () => {},
    });
  }

  /** Replaces the process. The new one knows only the record and the kernel's addresses. */
  restart(): void {
    this.failover.close();
    this.failover = this.#open();
    this.driver.start();
  }

  get record(): string {
    return join(this.directory, 'addresses.json');
  }

  grant(acquisition: Acquisition, ...ips: readonly Ip[]): void {
    this.plan(ips.map((ip) => ({ ip, services: ['default/a'], acquisition })));
  }

  want(...ips: readonly Ip[]): void {
    this.plan(ips.map((ip) => ({ ip, services: ['default/a'] })));
  }

  plan(plannedVips: readonly DesiredAddress[], ipsToProbe: readonly ProbeCandidate[] = []): void {
    const electionInput = { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true };
    this.failover.dispatch({ kind: 'plan-changed', electionInput, plannedVips, ipsToProbe });
  }

  put(address: KernelAddress): void {
    this.addresses.set(addressKey(address), address);
  }

  has(ip: Ip): boolean {
    return [...this.addresses.values()].some((address) => address.ip === ip);
  }

  state(ip: Ip): string | undefined {
    return this.driver.statuses().find((status) => status.ip === ip)?.state;
  }

  reason(ip: Ip): string {
    return this.driver.statuses().find((status) => status.ip === ip)?.reason ?? '';
  }

  until(ip: Ip, state: string | undefined): Promise<boolean> {
    return waitFor(() => this.state(ip) === state, { describe: `${ip} to be ${state}` });
  }

  #apply(request: AddressRequest): RequestOutcome {
    if (request.ip !== ANCHOR_IP) this.asked.push(`${request.kind} ${request.ip}`);
    const errno = request.kind === 'add' ? this.errors.get(request.ip) : undefined;
    if (errno !== undefined) return { ok: false, request, errno, message: errno };
    const key = addressKey(request);
    const before = this.addresses.get(key);
    const changes = { links: { present: [], gone: [] }, routesChanged: false };
    if (request.kind === 'delete') {
      if (before === undefined) return { ok: false, request, errno: 'EADDRNOTAVAIL', message: 'not there' };
      this.addresses.delete(key);
      setImmediate(() => {
        if (!this.addresses.has(key)) {
          this.driver.kernelChanged({ ...changes, addresses: { present: [], gone: [before] } });
        }
      });
      return { ok: true, request };
    }
    const { ifIndex, ip, prefixLength, peer, validSeconds } = request;
    const beside = peer === undefined ? {} : { peer, flags: IFA_F_SECONDARY };
    const address = { ...kernelAddress(ifIndex, ip, prefixLength, undefined, validSeconds), ...beside };
    this.addresses.set(key, address);
    setImmediate(() =>
      this.driver.kernelChanged({ ...changes, addresses: { present: [address], gone: [] } }),
    );
    return { ok: true, request };
  }
}

test("a VIP is added, recognised as lbd's own and removed on a kernel without address tags", async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.want(X);
  await kernel.until(X, 'held');
  // The kernel's notification has arrived. The driver must not mistake the VIP for another program's address.
  await new Promise((resolve) => setImmediate(resolve));
  assert.equal(kernel.state(X), 'held');
  kernel.want();
  await waitFor(() => !kernel.has(X), { describe: `${X} to go` });
  assert.deepEqual(kernel.asked, [`add ${X}`, `delete ${X}`]);
});

test('a VIP is not added while the reply to its probe is queued in a full socket', async (t) => {
  const kernel = new OldKernel(t);
  const answer = { ip: X, mac: '02:00:00:00:00:99' as Mac, kind: 'has', isReply: true } as const;
  kernel.readBacklog = () => {
    if (kernel.frames.splice(0).length > 0) kernel.failover.frameReceived(ETH0, answer, bootTimeMs(), false);
  };
  kernel.driver.start();
  kernel.grant({ kind: 'return' }, X);
  await waitFor(() => ['held', 'conflict'].includes(kernel.state(X) ?? ''), { describe: 'a conclusion' });
  assert.equal(kernel.state(X), 'conflict');
  assert.deepEqual(kernel.asked, []);
});

test('a VIP is added again when it was removed before the kernel answered the first add', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const busy = Promise.withResolvers<void>();
  kernel.busy = busy.promise;
  kernel.want(X);
  await waitFor(() => kernel.has(X), { describe: `${X} to be added` });
  const gone = [...kernel.addresses.values()].filter(({ ip }) => ip === X);
  for (const address of gone) kernel.addresses.delete(addressKey(address));
  const changes = { links: { present: [], gone: [] }, routesChanged: false };
  kernel.driver.kernelChanged({ ...changes, addresses: { present: [], gone } });
  kernel.busy = undefined;
  busy.resolve();
  await waitFor(() => kernel.has(X) && kernel.state(X) === 'held', { describe: `${X} to be there again` });
  assert.deepEqual(kernel.asked, [`add ${X}`, `add ${X}`]);
});

test('a VIP that cannot be recorded is not added, and status says why', async (t) => {
  const kernel = new OldKernel(t);
  mkdirSync(`${kernel.record}.new`);
  kernel.driver.start();
  kernel.want(X);
  await kernel.until(X, 'failed');
  assert.match(kernel.reason(X), /^cannot record lbd's addresses in ".*", which this kernel/);
  assert.deepEqual(kernel.asked, []);
  assert.equal(kernel.has(X), false);
  rmSync(`${kernel.record}.new`, { recursive: true });
  await kernel.until(X, 'held');
});

test('a VIP is still removed when nothing can be recorded', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.want(X);
  await kernel.until(X, 'held');
  kernel.plan([{ ip: X, services: [] }], [{ ip: Y, urgency: 'now' }]);
  await waitFor(() => kernel.driver.availabilityOf(Y).kind === 'usable', { describe: `${Y} to be probed` });
  mkdirSync(`${kernel.record}.new`);
  // Both in one batch: Y needs no probe any more.
  kernel.want(Y);
  await kernel.until(Y, 'failed');
  await waitFor(() => !kernel.has(X), { describe: `${X} to go` });
  assert.equal(kernel.has(Y), false);
});

test("a VIP that is released and taken again at once still counts as lbd's own", async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.want(X);
  await kernel.until(X, 'held');
  for (let round = 0; round < 5; round++) {
    kernel.want();
    kernel.want(X);
    await kernel.until(X, 'held');
    await new Promise((resolve) => setImmediate(resolve));
    assert.equal(kernel.state(X), 'held', `round ${round}`);
  }
  kernel.want();
  await waitFor(() => !kernel.has(X), { describe: `${X} to go` });
});

test('an address that another program added first is never removed, although lbd tried to add it', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.errors.set(X, 'EEXIST');
  kernel.want(X);
  await kernel.until(X, 'foreign');
  const theirs = kernelAddress(ETH0, X, 32, undefined, Number.POSITIVE_INFINITY);
  kernel.put(theirs);
  const changes = { links: { present: [], gone: [] }, routesChanged: false };
  kernel.driver.kernelChanged({ ...changes, addresses: { present: [theirs], gone: [] } });
  assert.equal(kernel.state(X), 'foreign');
  kernel.want();
  await kernel.driver.removeAll();
  assert.ok(kernel.has(X));
  assert.deepEqual(kernel.asked, [`add ${X}`]);
});

test('a restarted lbd adopts only VIPs that are both recorded and in the kernel', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.want(X);
  await kernel.until(X, 'held');
  kernel.put(kernelAddress(ETH0, Y, 32, undefined, 20));
  kernel.restart();
  assert.deepEqual([kernel.state(X), kernel.state(Y)], ['held', undefined]);
  kernel.want();
  await waitFor(() => !kernel.has(X), { describe: `${X} to go` });
  assert.ok(kernel.has(Y));
});

test("a VIP that expired while lbd was down, and that another program added again, is not lbd's", async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.want(X);
  await kernel.until(X, 'held');
  const expired = [...kernel.addresses].filter(([, address]) => address.ip === X);
  kernel.failover.close();
  for (const [key] of expired) kernel.addresses.delete(key);
  kernel.restart();
  for (const [, address] of expired) kernel.put(address);
  kernel.restart();
  kernel.want();
  await kernel.driver.removeAll();
  assert.ok(kernel.has(X));
});

const HAND_OVER: Acquisition = { kind: 'hand-over', from: 'node-a' as MemberName, until: NEVER };
const OTHERS = '02:00:00:00:00:99' as Mac;

/** The kernel does not answer until the returned function is called. */
function hold(kernel: OldKernel): () => void {
  let release = () => {};
  kernel.busy = new Promise((resolve) => {
    release = resolve;
  });
  return () => {
    kernel.busy = undefined;
    release();
  };
}

test('removals go before queued adds, and a VIP that was withdrawn is not added', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  kernel.grant(HAND_OVER, X);
  await kernel.until(X, 'held');
  const release = hold(kernel);
  const ips = Array.from({ length: 200 }, (_, index) => `192.0.2.${20 + index}` as Ip);
  kernel.grant(HAND_OVER, X, ...ips);
  const withdrawn = ips.at(-1) ?? X;
  kernel.grant(HAND_OVER, ...ips.slice(0, -1));
  release();
  await kernel.until(ips.at(-2) ?? X, 'held');
  const asked = (line: string) => kernel.asked.indexOf(line);
  assert.ok(asked(`delete ${X}`) <= 1 + 64, `removed after ${asked(`delete ${X}`)} requests`);
  assert.equal(asked(`add ${withdrawn}`), -1);
  assert.equal(kernel.state(withdrawn), undefined);
});

test('a VIP that another host claimed just before the failover is probed by itself', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const others = Array.from({ length: 10 }, (_, index) => `192.0.2.${20 + index}` as Ip);
  kernel.failover.frameReceived(ETH0, { ip: X, mac: OTHERS, kind: 'has' }, bootTimeMs(), false);
  const now = bootTimeMs();
  const previousOwner = {
    name: 'dead' as MemberName,
    mac: '02:00:00:00:00:dd' as Mac,
    ip: '192.0.2.3' as Ip,
    notBefore: now,
    minDelayMs: 0,
    lifetimeEndsAt: after(now, 10_000),
    lifetimeLateMs: 1_500,
  };
  kernel.grant({ kind: 'take-over', previousOwner }, ...others, X, Y);
  await kernel.until(X, 'held');
  const asked = kernel.frames.map((frame) => {
    const decoded = decodeArp(frame);
    return decoded.ok && decoded.value.senderIp === '0.0.0.0' ? decoded.value.targetIp : undefined;
  });
  assert.ok(asked.includes(X));
  assert.ok(!asked.includes(Y), 'others stand for it');
});

test('a routine probe leaves with its mark, and another probe without', (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const probe = { frame: 'probe', ip: X, ifIndex: ETH0, to: undefined } as const;
  kernel.driver.send([{ ...probe, isRoutine: true }, probe]);
  assert.deepEqual(
    kernel.frames.map((frame) => Buffer.from(frame).toString('latin1', 42)),
    ['lbd?', ''],
  );
});

test('sendRequests() broadcasts ARP requests from the host’s own address', (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const [gateway] = kernel.driver.gateways(ETH0);
  assert.equal(gateway, '192.0.2.1');
  const far = '198.51.100.1' as Ip;
  assert.equal(kernel.driver.sendRequests(ETH0, [gateway, X, far]), 2);
  const asked = kernel.frames.map((frame) => {
    const decoded = decodeArp(frame);
    assert.ok(decoded.ok);
    const { senderIp, targetIp, ethernetDestination } = decoded.value;
    return [senderIp, targetIp, ethernetDestination];
  });
  assert.deepEqual(asked, [
    ['192.0.2.2', '192.0.2.1', 'ff:ff:ff:ff:ff:ff'],
    ['192.0.2.2', X, 'ff:ff:ff:ff:ff:ff'],
  ]);
});

test('an add does not wait for hundreds of queued renewals', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const many = Array.from({ length: 200 }, (_, at) => `192.0.2.${at + 20}` as Ip);
  kernel.grant(HAND_OVER, ...many);
  await waitFor(() => many.every((ip) => kernel.state(ip) === 'held'), { describe: 'all to be held' });
  kernel.asked.length = 0;
  // This renews all addresses in batches. The first batch is sent at once.
  kernel.driver.reconfigure({ prefix: 'host', lifetimeMs: 60_000 }, { interfaces: [] });
  kernel.grant(HAND_OVER, ...many, X);
  await kernel.until(X, 'held');
  await waitFor(() => kernel.asked.length === many.length + 1, { describe: 'all to be renewed' });
  const before = kernel.asked.indexOf(`add ${X}`);
  assert.ok(before < many.length / 2, `${before} renewals went first`);
});

test('an exception in a step ends the process, even when the caller catches it', (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const bug = () => {
    throw new Error('a bug');
  };
  mock.method(kernel.driver, 'writeToKernel', bug);
  const immediates = t.mock.method(globalThis, 'setImmediate', () => {});
  assert.throws(() => kernel.grant(HAND_OVER, X), /a bug/);
  const [call] = immediates.mock.calls as unknown as { readonly arguments: readonly [() => void] }[];
  assert.throws(() => call?.arguments[0](), /a bug/);
});

test('events that cause each other endlessly do not block the event loop', async (t) => {
  const { failover } = new OldKernel(t);
  const [events, steps] = [
    3 * MAX_FOLLOW_UP_EVENTS,
    t.mock.method(Layer2Coordinator.prototype, 'step', () => []),
  ];
  steps.mock.mockImplementation(() => {
    if (steps.mock.callCount() < events) failover.dispatch({ kind: 'time-passed' });
    return [];
  });
  failover.dispatch({ kind: 'time-passed' });
  assert.equal(steps.mock.callCount(), 1 + MAX_FOLLOW_UP_EVENTS);
  await waitFor(() => steps.mock.callCount() > events, { describe: 'the remaining events' });
});

test('a frame that was queued in its socket does not prove to the election that the NIC receives', (t) => {
  const { failover } = new OldKernel(t);
  t.mock.method(Layer2Coordinator.prototype, 'join', () => {});
  const heard: Ip[] = [];
  failover.join({} as JoinOptions, {
    takePulses: () => undefined,
    perform: () => {},
    report: () => {},
    frameReceived: (_, { ip }) => void heard.push(ip),
  });
  const claim = { mac: '02:00:00:00:00:09' as Mac, kind: 'has', asksFor: '192.0.2.1' as Ip } as const;
  failover.frameReceived(ETH0, { ...claim, ip: X }, bootTimeMs(), true);
  failover.frameReceived(ETH0, { ...claim, ip: Y }, bootTimeMs(), false);
  assert.deepEqual(heard, [Y]);
});

test('a reply that needs no step still moves the timer, so that its timeout does not wake lbd', (t) => {
  const { failover } = new OldKernel(t);
  const nextRoundAt = after(bootTimeMs(), 1_500);
  t.mock.method(Layer2Coordinator.prototype, 'deadline', () => nextRoundAt);
  const set = t.mock.method(DeadlineTimer.prototype, 'set');
  failover.frameReceived(ETH0, { ip: X, mac: OTHERS, kind: 'has', isReply: true }, bootTimeMs(), false);
  assert.deepEqual(
    set.mock.calls.map((call) => call.arguments),
    [[nextRoundAt]],
  );
});

test('the driver reports when a flapping link has settled, because no kernel change follows', async (t) => {
  const kernel = new OldKernel(t);
  kernel.driver.start();
  const isUp = () => kernel.driver.host().nics[0]?.up;
  const reported: unknown[] = [];
  kernel.onDampedUpdate = () => void reported.push(isUp());
  kernel.links = [{ ...link(ETH0, 'eth0'), flags: IFF_UP }];
  kernel.driver.kernelChanged({
    links: { present: kernel.links, gone: [] },
    addresses: { present: [], gone: [] },
    routesChanged: false,
    linkTransitions: new Map([[ETH0, FLAPPING_TRANSITIONS]]),
  });
  assert.equal(isUp(), true);
  await waitFor(() => isUp() === false, { describe: 'the link to settle' });
  assert.equal(reported.at(-1), false);
});
