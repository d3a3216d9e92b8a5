import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { hasLbdTag } from '../../../src/iface/host/nic-selection.ts';
import { addressStatuses } from '../../../src/iface/layer2/layer2-status.ts';
import type { VipRequest } from '../../../src/iface/layer2/layer2-types.ts';
import { routedLinkMac } from '../../../src/iface/routed/routed-link.ts';
import type {
  DesiredRoutedVip,
  RoutedReport,
  RoutedSettings,
} from '../../../src/iface/routed/routed-types.ts';
import { RoutedVips } from '../../../src/iface/routed/routed-vips.ts';
import type { KernelRequest } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { type Instant, instant } from '../../../src/lib/time.ts';
import { FakeHost } from '../../support/fake-host.ts';
import { prefix, VirtualKernel } from './routed-kernel.ts';

/**
 * Each kernel operation fails with each errno that is plausible for it. lbd must not crash or retry in a tight loop.
 * Status must show the kernel's error, and everything must recover when the fault is over.
 */

const VIP = '192.0.2.10';
const OTHER = '192.0.2.11';
/** Longer than any pause between two attempts. */
const RECOVERY_MS = 31_000;
/** For how long the fault lasts. */
const FAULT_MS = 60_000;

/** What rtnetlink answers to addresses (net/ipv4/devinet.c, net/ipv6/addrconf.c, net/netlink/af_netlink.c). */
const ERRNOS = [
  'EPERM', // without CAP_NET_ADMIN
  'EACCES', // v6 with disable_ipv6
  'EEXIST',
  'ENODEV', // the NIC went in the meantime
  'ENOBUFS', // no memory for the answer, or for the address
  'ENOMEM',
  'EADDRNOTAVAIL', // it is not there
  'EOPNOTSUPP', // an attribute that this kernel does not know
  'EINVAL',
  'EIO', // the answer was lost
  'ETIMEDOUT',
];

/** Attempts within FAULT_MS with pauses of 1, 2, 4, 8, 16, 30 s. */
const ATTEMPTS_MAX = 8;

function refuse(host: FakeHost, errno: string): void {
  host.refusals.set(VIP as Ip, { errno, message: `add ${VIP}/32 on eth0: ${errno}` });
}

function asked(host: FakeHost, op: VipRequest['op']): number {
  return host.programs.flatMap(({ requests }) => requests).filter((each) => each.ip === VIP && each.op === op)
    .length;
}

function reason(host: FakeHost): string {
  return addressStatuses(host.machine, host.now).find(({ ip }) => ip === VIP)?.reason ?? '';
}

describe('a layer 2 VIP', () => {
  for (const errno of ERRNOS) {
    test(`that the kernel rejects with ${errno} is shown in status, retried with exponential backoff, and held once the kernel accepts it`, () => {
      const host = new FakeHost().start();
      refuse(host, errno);
      host.want(VIP, OTHER).advance(FAULT_MS);
      assert.equal(host.status(OTHER), 'held', 'others do not suffer');
      assert.equal(host.holds(VIP), false);
      const attempts = asked(host, 'add');
      // After EEXIST, lbd checks every second whether the other program's address is gone.
      const most = errno === 'EEXIST' ? FAULT_MS / 1_000 : ATTEMPTS_MAX;
      assert.ok(attempts >= 2 && attempts <= most, `${attempts} attempts`);
      const expected = errno === 'EEXIST' ? /already on this NIC/ : new RegExp(errno);
      assert.match(reason(host), expected);
      const told = host.reports.filter((each) => 'ip' in each && each.ip === VIP);
      assert.ok(told.length <= attempts + 1, `${told.length} reports`);
      host.refusals.clear();
      host.advance(RECOVERY_MS);
      assert.equal(host.status(VIP), 'held');
      assert.ok(host.holds(VIP));
      assert.equal(reason(host), '');
    });

    test(`whose renewals fail with ${errno} is shown in status, retried a few times, and renewed or reacquired`, () => {
      const host = new FakeHost().start().want(VIP, OTHER).advance(500);
      host.programs.length = 0;
      refuse(host, errno);
      host.advance(12_000);
      assert.equal(host.status(VIP), 'held');
      if (errno !== 'EEXIST') assert.match(reason(host), new RegExp(errno));
      assert.ok(asked(host, 'renew') <= 10, `${asked(host, 'renew')} renewals`);
      host.advance(FAULT_MS);
      assert.equal(host.holds(VIP), false, 'the kernel let it go');
      assert.equal(host.status(OTHER), 'held');
      const all = host.programs.flatMap(({ requests }) => requests).filter(({ ip }) => ip === VIP).length;
      assert.ok(all <= (errno === 'EEXIST' ? 80 : 30), `${all} requests in ${FAULT_MS} ms`);
      host.refusals.clear();
      host.advance(RECOVERY_MS);
      assert.equal(host.status(VIP), 'held');
      assert.ok(host.holds(VIP));
    });

    test(`that cannot be restored because of ${errno} is restored when the fault is over`, () => {
      const host = new FakeHost().start().want(VIP, OTHER).advance(500);
      host.programs.length = 0;
      refuse(host, errno);
      host.removeByHand(VIP);
      host.advance(FAULT_MS);
      assert.equal(host.holds(VIP), false);
      const all = host.programs.flatMap(({ requests }) => requests).filter(({ ip }) => ip === VIP).length;
      assert.ok(all <= (errno === 'EEXIST' ? 80 : 40), `${all} requests`);
      host.refusals.clear();
      host.advance(RECOVERY_MS);
      assert.ok(host.holds(VIP));
      assert.equal(host.status(VIP), 'held');
    });

    test(`that cannot be removed because of ${errno} is reported, not retried in a tight loop, and can be acquired again later`, () => {
      const host = new FakeHost().start().want(VIP, OTHER).advance(5_000);
      host.programs.length = 0;
      refuse(host, errno);
      host.want(OTHER).advance(FAULT_MS);
      assert.ok(asked(host, 'remove') <= ATTEMPTS_MAX, `${asked(host, 'remove')} removals`);
      assert.equal(host.holds(VIP), false, 'its lifetime ended');
      const isNews = errno !== 'EADDRNOTAVAIL' && errno !== 'ENODEV';
      assert.equal(
        host.reports.some(({ kind }) => kind === 'remove-failed'),
        isNews,
      );
      host.refusals.clear();
      host.want(VIP, OTHER).advance(RECOVERY_MS);
      assert.equal(host.status(VIP), 'held');
    });
  }

  test('that another program put on the NIC is left alone, and acquired when it is gone', () => {
    const host = new FakeHost().start();
    host.putHostAddress(2 as never, VIP as Ip, 32);
    host.observe();
    host.want(VIP).advance(FAULT_MS);
    assert.equal(host.holds(VIP), false);
    assert.match(reason(host), new RegExp(`${VIP}`));
    assert.equal(asked(host, 'add') + asked(host, 'renew') + asked(host, 'remove'), 0);
    host.removeByHand(VIP);
    host.advance(RECOVERY_MS);
    assert.ok(host.holds(VIP));
  });
});

/** The routed VIP state machine, run as its driver does: after each kernel response and at its deadline. */
class VirtualHost {
  readonly kernel = new VirtualKernel();
  readonly #machine: RoutedVips;
  #now: Instant = instant(1_000);

  constructor({ routes }: Pick<RoutedSettings, 'routes'>) {
    const settings: RoutedSettings = { interface: 'kube-lb0', type: 'dummy', routes };
    this.#machine = new RoutedVips({ settings, isOurs: hasLbdTag, hasProtocolTags: true });
  }

  want(...wanted: readonly DesiredRoutedVip[]): void {
    this.#machine.setDesired(wanted, true);
  }

  run(ms: number): void {
    const until = this.#now + ms;
    for (let rounds = 0; rounds < 1_000; rounds++) {
      const requests = this.#machine.requests(this.kernel, this.#now);
      if (requests.length > 0) {
        this.#machine.onResponses(this.kernel.apply(requests), this.#now);
        continue;
      }
      const next = this.#machine.deadline();
      if (next > until) {
        this.#now = instant(until);
        return;
      }
      this.#now = instant(Math.max(this.#now, next));
    }
    assert.fail(`it spins at ${this.#now}`);
  }

  /**
   * During FAULT_MS the kernel got this request for each of `targets`, with growing pauses. `isGone`: the kernel said
   * that the target is gone. A real kernel would notify lbd of that at once; this one does not.
   */
  assertAskedSeldom(kind: KernelRequest['kind'], isGone: boolean, targets = 1): void {
    const count = this.kernel.asked.filter((request) => request.kind === kind).length;
    const most = isGone ? 4 * (FAULT_MS / 1_000) : ATTEMPTS_MAX;
    assert.ok(count >= 1 && count <= most * targets, `${count} requests`);
  }

  addresses(): readonly string[] {
    const link = this.kernel.linkOf('kube-lb0');
    if (link === undefined) return [];
    return this.kernel.on(link.index).map(({ ip, prefixLength }) => `${ip}/${prefixLength}`);
  }

  reports(): readonly RoutedReport[] {
    return this.#machine.takeReports();
  }

  state(ip: Ip): string {
    const status = this.#machine.statuses(this.kernel, this.#now).find((each) => each.ip === ip);
    return status?.reason === undefined ? (status?.state ?? 'absent') : `${status.state}: ${status.reason}`;
  }
}

const A = {
  ip: '203.0.113.1' as Ip,
  services: ['default/web'],
  route: prefix('203.0.113.0/24'),
  placement: 'here',
  reason: undefined,
} as const;
const B = { ...A, ip: '203.0.113.2' as Ip };

/** The errnos with which each request may fail. */
const VIRTUAL: readonly (readonly [KernelRequest['kind'], readonly string[]])[] = [
  ['create-link', ['EPERM', 'EEXIST', 'ENOMEM', 'ENOBUFS', 'EINVAL', 'EIO']],
  ['configure-link', ['EPERM', 'ENODEV', 'EOPNOTSUPP', 'EAFNOSUPPORT', 'EINVAL', 'ENOBUFS', 'EIO']],
  ['raise-link', ['EPERM', 'ENODEV', 'ENOBUFS', 'EIO']],
  ['add', ['EPERM', 'EEXIST', 'ENODEV', 'ENOBUFS', 'ENOMEM', 'EADDRNOTAVAIL', 'EOPNOTSUPP', 'EACCES', 'EIO']],
  ['add-route', ['EPERM', 'EEXIST', 'ENODEV', 'ENETDOWN', 'ENOBUFS', 'ENOMEM', 'EIO']],
];

describe('a routed VIP', () => {
  for (const [kind, errnos] of VIRTUAL) {
    for (const errno of errnos) {
      test(`is added once the kernel no longer refuses ${kind} with ${errno}; until then lbd retries with exponential backoff and reports it once`, () => {
        const routes = kind === 'add-route' ? { table: 100, protocol: 108 } : undefined;
        const host = new VirtualHost({ routes });
        host.kernel.errors.set(kind, errno);
        host.want(A, B);
        host.run(FAULT_MS);
        host.assertAskedSeldom(kind, errno === 'ENODEV', kind === 'add' ? 2 : 1);
        const reports: readonly RoutedReport[] = host.reports();
        assert.ok(reports.length <= 12, JSON.stringify(reports));
        if (kind === 'add' && errno !== 'ENODEV') {
          assert.match(host.state(A.ip), new RegExp(`^failed: .*${errno}`));
        }
        host.kernel.errors.clear();
        host.run(RECOVERY_MS);
        assert.deepEqual(
          host.addresses().toSorted(),
          routes === undefined ? ['203.0.113.1/24', '203.0.113.2/24'] : ['203.0.113.1/32', '203.0.113.2/32'],
        );
        if (routes !== undefined) assert.equal(host.kernel.ownRoutes.length, 1);
        assert.equal(host.state(A.ip), 'held');
      });
    }
  }

  for (const errno of ['EPERM', 'EADDRNOTAVAIL', 'ENODEV', 'ENOBUFS', 'ENOMEM', 'EIO']) {
    test(`that cannot be removed because of ${errno} is retried with exponential backoff, and removed when the fault is over`, () => {
      const host = new VirtualHost({ routes: undefined });
      host.want(A, B);
      host.run(5_000);
      host.kernel.asked.length = 0;
      host.kernel.errors.set('delete', errno);
      host.want(A);
      host.run(FAULT_MS);
      const count = host.kernel.asked.length;
      const most = errno === 'EADDRNOTAVAIL' || errno === 'ENODEV' ? 4 * (FAULT_MS / 1_000) : ATTEMPTS_MAX;
      assert.ok(count >= 1 && count <= most, `${count} requests`);
      host.kernel.errors.clear();
      host.run(RECOVERY_MS);
      assert.deepEqual(host.addresses(), ['203.0.113.1/24']);
    });
  }

  for (const errno of ['EPERM', 'ESRCH', 'ENOBUFS', 'ENOMEM', 'EIO']) {
    test(`whose route cannot be removed because of ${errno} is retried with exponential backoff, and removed when the fault is over`, () => {
      const host = new VirtualHost({ routes: { table: 100, protocol: 108 } });
      const other = { ...B, ip: '198.51.100.1' as Ip, route: prefix('198.51.100.0/24') };
      host.want(A, other);
      host.run(5_000);
      assert.equal(host.kernel.ownRoutes.length, 2);
      host.kernel.asked.length = 0;
      host.kernel.errors.set('delete-route', errno);
      host.want(A);
      host.run(FAULT_MS);
      host.assertAskedSeldom('delete-route', errno === 'ESRCH');
      host.kernel.errors.clear();
      host.run(RECOVERY_MS);
      assert.deepEqual(
        host.kernel.ownRoutes.map(({ destination }) => destination),
        [A.route],
      );
      assert.equal(host.state(A.ip), 'held');
    });
  }

  for (const errno of ['EPERM', 'ENODEV', 'EBUSY', 'ENOBUFS', 'ENOMEM', 'EIO']) {
    test(`is held although lbd's link with an earlier name cannot be removed because of ${errno}; that link goes when the fault is over`, () => {
      const host = new VirtualHost({ routes: undefined });
      host.kernel.addLink('lb-old', 'dummy', routedLinkMac(undefined));
      host.kernel.errors.set('delete-link', errno);
      host.want(A);
      host.run(FAULT_MS);
      host.assertAskedSeldom('delete-link', errno === 'ENODEV');
      assert.equal(host.state(A.ip), 'held');
      host.kernel.errors.clear();
      host.run(RECOVERY_MS);
      assert.equal(host.kernel.linkOf('lb-old'), undefined);
      assert.deepEqual(host.addresses(), ['203.0.113.1/24']);
    });
  }
});
