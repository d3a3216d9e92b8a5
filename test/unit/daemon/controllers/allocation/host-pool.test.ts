import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PoolConfig } from '../../../../../src/config/types.ts';
import { HostPool } from '../../../../../src/daemon/controllers/allocation/host-pool.ts';
import { buildHostView, hasLbdTag } from '../../../../../src/iface/host/nic-selection.ts';
import { IFA_F_DEPRECATED, IFA_F_TEMPORARY } from '../../../../../src/iface/netlink/netlink-constants.ts';
import type { AddressAvailability } from '../../../../../src/ipam/types.ts';
import { ALLOCATED, HOST_ADDRESS, type Service } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import type { Instant } from '../../../../../src/lib/time.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../../support/fake-host.ts';
import { pool, type ServiceChange, service } from '../../../ipam/fixtures.ts';

const OLD = '10.0.0.1' as Ip;
const NEW = '10.0.0.9' as Ip;
const HOST_POOL = { ...pool('default', [], true, { isOfHost: true }), addresses: ['host'] };
const CONDITIONS = { [ALLOCATED]: { status: 'True', reason: HOST_ADDRESS, message: '' } } as const;
const ANSWERS: AddressAvailability = { kind: 'blocked', reason: 'answers already' };

const of = (name: string, change: ServiceChange) => service(name, { conditions: CONDITIONS, ...change });

class Bench {
  addresses = [kernelAddress(ETH0, OLD, 24, undefined, 1e9)];
  others: readonly string[] | undefined = [];
  services: readonly Service[] = [];
  /** What the host says of port 8080. */
  listens: string | undefined;
  /** What lbd knows of port 9000 at 127.0.0.2. At the host's address, the Service itself answers there. */
  hostPort: AddressAvailability = { kind: 'unknown' };
  /** What the host says of port 22. */
  ssh: string | undefined = 'is reserved for SSH';
  secondLink = 'eth1';
  nowMs = 0;
  readonly pool = new HostPool({
    host: 'h1',
    view: () => buildHostView(this.#facts(), { interfaces: [] }, hasLbdTag),
    kernelState: () => this.#facts(),
    otherHostNames: () => this.others,
    hostWith: (ip) => (this.addresses.some((each) => each.ip === ip) ? 'h1' : undefined),
    services: () => new Map(this.services.map((each) => [each.key, each])),
    ports: {
      refresh: () => {},
      whyInUse: ({ port }) => (port === 22 ? this.ssh : port === 8_080 ? this.listens : undefined),
      availabilityOf: ({ port }, ip): AddressAvailability => {
        if (port === 9_000) return ip === '127.0.0.2' ? this.hostPort : ANSWERS;
        return port === 8_080 && this.listens
          ? { kind: 'blocked', reason: this.listens }
          : { kind: 'usable' };
      },
    },
    now: () => this.nowMs as Instant,
    onChange: () => {},
  });

  #facts() {
    const links = [link(ETH0, 'eth0'), link(ETH1, this.secondLink)];
    return { links, addresses: this.addresses, routes: [defaultRoute(ETH0, '10.0.0.254' as Ip)] };
  }

  /** The ranges of the pool in a new plan. */
  ranges(pools: readonly PoolConfig[] = [HOST_POOL]): readonly Ip[] {
    return this.pool.pools(pools).flatMap(({ ranges }) => ranges.map(({ first }) => first));
  }

  judge(change: ServiceChange = {}): string {
    const verdict = this.pool.availabilityOf(service('web', change), OLD);
    return verdict.kind === 'blocked' ? verdict.reason : verdict.kind;
  }
}

test('the host pool has one stable IP per family, from the NIC with the default route', () => {
  const bench = new Bench();
  const v6 = (ip: string, flags: number) => ({ ...kernelAddress(ETH0, ip as Ip, 64, undefined, 1e9), flags });
  bench.addresses = [
    kernelAddress(ETH1, '10.0.1.1' as Ip, 24, undefined, 1e9),
    kernelAddress(ETH0, OLD, 24, undefined, 1e9),
    v6('2001:db8::1', IFA_F_DEPRECATED),
    v6('2001:db8::2', IFA_F_TEMPORARY),
    v6('2001:db8::3', 0),
    v6('fd00::1', 0),
  ];
  assert.deepEqual(bench.ranges(), [OLD, '2001:db8::3']);
  assert.equal(bench.pool.pools([HOST_POOL].slice(0)), bench.pool.currentPools);
  const pools = [HOST_POOL];
  assert.equal(bench.pool.pools(pools), bench.pool.pools(pools), 'lbd compiles pools once');
});

test('an ordinary pool is left unchanged', () => {
  const pools = [pool('lan', ['192.0.2.0/24'])];
  const bench = new Bench();
  assert.equal(bench.pool.pools(pools), pools);
  assert.equal(bench.pool.isHostVip(service('web'), OLD), false);
});

test('Services follow the host to a new IP, whatever lbd remembers', () => {
  const bench = new Bench();
  bench.services = [
    of('web', { status: [OLD] }),
    of('new', { status: [NEW] }),
    service('others', { status: ['192.0.2.1'] }),
  ];
  bench.addresses = [kernelAddress(ETH0, NEW, 24, undefined, 1e9)];
  bench.ranges();
  const why = "the host's address has changed";
  assert.deepEqual(
    [...bench.pool.renumberings()],
    [['default/web', { old: new Set([OLD]), keepsOld: false, why }]],
  );
  assert.deepEqual(bench.pool.whereIs(OLD, 'default/web' as never), {
    kind: 'no-host',
    reason: 'it was a host IP, and no host has it any longer',
  });
  assert.deepEqual(bench.pool.whereIs(NEW, 'default/new' as never), { kind: 'served', location: 'on h1' });
  assert.equal(bench.pool.whereIs('192.0.2.1' as Ip, 'default/others' as never), undefined);
  bench.addresses = [];
  bench.ranges();
  bench.nowMs += bench.pool.validForMs;
  assert.deepEqual(bench.ranges(), []);
  assert.equal(bench.pool.renumberings().size, 0, 'the host has no address for the moment');
});

test('Services do not move to an IP that comes first only while the host is being reconfigured', () => {
  const bench = new Bench();
  bench.services = [of('web', { status: [OLD] })];
  const other = kernelAddress(ETH0, '10.0.0.5' as Ip, 32, undefined, 1e9);
  const rangesWith = (...ips: Ip[]) => {
    bench.addresses = [other, ...ips.map((ip) => kernelAddress(ETH0, ip, 24, undefined, 1e9))];
    return bench.ranges();
  };
  assert.deepEqual([rangesWith(OLD), rangesWith()], [[OLD], [OLD]]);
  assert.equal(bench.pool.renumberings().size, 0);
  assert.equal(bench.judge(), 'unknown', 'a new Service waits');
  bench.nowMs += 1_999;
  assert.deepEqual(rangesWith(OLD), [OLD]);
  assert.equal(bench.pool.validForMs, Number.POSITIVE_INFINITY);
  assert.deepEqual([rangesWith(), rangesWith(NEW)], [[OLD], [OLD]]);
  assert.equal(bench.pool.validForMs, 2_000);
  bench.nowMs += 2_000;
  assert.deepEqual(rangesWith(NEW), [NEW]);
  assert.deepEqual([...bench.pool.renumberings().keys()], ['default/web']);
});

test('the pool keeps the IP that Services use when the host also gets a lower one', () => {
  const bench = new Bench();
  bench.services = [of('web', { status: [NEW] })];
  const [lower, used] = [OLD, NEW].map((ip) => kernelAddress(ETH0, ip, 24, undefined, 1e9));
  assert(lower !== undefined && used !== undefined);
  bench.addresses = [lower, used];
  assert.deepEqual(bench.ranges(), [NEW]);
  bench.addresses = [lower];
  assert.deepEqual(bench.ranges(), [NEW]);
  bench.nowMs += 2_000;
  assert.deepEqual(bench.ranges(), [OLD]);
});

test('each family waits 2 s for its lost IP to return', () => {
  const bench = new Bench();
  const v6 = kernelAddress(ETH0, '2001:db8::1' as Ip, 64, undefined, 1e9);
  const v4 = bench.addresses;
  bench.addresses = [...v4, v6];
  bench.ranges();
  bench.addresses = v4;
  bench.ranges();
  bench.nowMs = 1_900;
  bench.addresses = [];
  assert.deepEqual(bench.ranges(), [OLD, v6.ip]);
  bench.nowMs = 2_000;
  assert.deepEqual(bench.ranges(), [OLD]);
  assert.equal(bench.pool.validForMs, 1_900);
});

test("with another host in the cluster, no Service gets the host's IP or moves to a new one", () => {
  const bench = new Bench();
  bench.services = [of('web', { status: [NEW] })];
  bench.others = undefined;
  bench.ranges();
  assert.equal(bench.judge(), 'unknown');
  bench.others = ['h2'];
  bench.ranges();
  assert.match(bench.judge(), /and cannot fail over, but the cluster has other hosts, such as h2$/);
  assert.equal(bench.pool.renumberings().size, 0);
});

test("a Service keeps a host's IP after the pool is removed, as seen from any host", () => {
  const bench = new Bench();
  const web = of('web', { status: [OLD] });
  bench.services = [web];
  bench.ranges([pool('lan', ['10.0.0.0/24'])]);
  assert.equal(bench.pool.isHostVip(web, OLD), true);
  // The write of an address from the other pool is under way.
  const other = '10.0.0.200' as Ip;
  assert.equal(bench.pool.isHostVip(of('web', { status: [other, OLD] }), other), false);
  assert.equal(bench.pool.lossReasonOf(web, other), undefined);
  // Its status was empty in between, and lbd remembers an address that the host had.
  assert.match(bench.pool.lossReasonOf(of('web', {}), '10.0.1.1' as Ip) ?? '', /no host has it any longer/);
});

test("a Service loses the host's IP only for a port that it adds later", () => {
  const bench = new Bench();
  const web = (port: number) => of('web', { status: [OLD], ports: [{ protocol: 'TCP', port }] });
  bench.services = [web(8_080)];
  bench.listens = 'is in use by a program on the host';
  bench.ranges();
  const reason = `${OLD} is the host's own address, and its port 8080 (TCP) is in use by a program on the host`;
  assert.equal(bench.judge({ ports: [{ protocol: 'TCP', port: 8_080 }] }), reason);
  assert.equal(bench.pool.lossReasonOf(web(8_080), OLD), undefined, 'the program came later');
  assert.equal(bench.pool.lossReasonOf(web(80), OLD), undefined);
  assert.equal(bench.pool.lossReasonOf(web(8_080), OLD), reason);
  assert.match(bench.pool.lossReasonOf(web(22), OLD) ?? '', /is reserved for SSH/);
  assert.equal(bench.pool.validForMs, 10_000);
  assert.equal(
    bench.pool.lossReasonOf(service('free', { ports: [{ protocol: 'TCP', port: 22 }] }), OLD),
    undefined,
  );
});

test("a Service that adds a pod's hostPort loses the VIP, but keeps it if only the Service responds on that port", () => {
  const web = (port: number, status = [OLD]) => of('web', { status, ports: [{ protocol: 'TCP', port }] });
  const changed = (hostPort: AddressAvailability) => {
    const bench = new Bench();
    bench.services = [web(80)];
    bench.ranges();
    bench.pool.availabilityOf(web(80, []), OLD);
    assert.equal(bench.pool.lossReasonOf(web(9_000), OLD), undefined, 'lbd has no answer yet');
    bench.hostPort = hostPort;
    return bench;
  };
  assert.equal(changed({ kind: 'usable' }).pool.lossReasonOf(web(9_000), OLD), undefined);
  assert.match(
    changed(ANSWERS).pool.lossReasonOf(web(9_000), OLD) ?? '',
    /its port 9000 \(TCP\) answers already/,
  );
});

test('after startup, a Service with a port in the NodePort range loses the VIP', () => {
  const bench = new Bench();
  bench.ranges();
  const web = of('web', { status: [OLD], ports: [{ protocol: 'TCP', port: 30_100 }] });
  assert.match(bench.pool.lossReasonOf(web, OLD) ?? '', /is in the NodePort range/);
});

test("after startup, the grant shows whether the Service or the host's program had the port first", () => {
  const granted = (port: number) => {
    const message = `The Service has ${OLD} [ports TCP/${port}]`;
    const conditions = { [ALLOCATED]: { ...CONDITIONS[ALLOCATED], message } };
    const bench = new Bench();
    bench.listens = 'is in use by a program on the host';
    bench.ranges();
    return bench.pool.lossReasonOf(
      of('web', { status: [OLD], ports: [{ protocol: 'TCP', port: 8_080 }], conditions }),
      OLD,
    );
  };
  assert.equal(granted(8_080), undefined);
  assert.match(granted(80) ?? '', /its port 8080 \(TCP\) is in use/);
});

test('the host takes port 22 back when sshd listens there again', () => {
  const bench = new Bench();
  const git = of('git', { status: [OLD], ports: [{ protocol: 'TCP', port: 22 }] });
  bench.services = [git];
  bench.ssh = undefined;
  bench.ranges();
  assert.equal(bench.pool.lossReasonOf(git, OLD), undefined);
  assert.equal(bench.pool.validForMs, 10_000, 'lbd looks again');
  bench.ssh = 'is reserved for SSH';
  assert.match(bench.pool.lossReasonOf(git, OLD) ?? '', /is reserved for SSH/);
});

test("with Cilium, no new Service gets the host's IP until the operator confirms cilium_lb_ipam", () => {
  const bench = new Bench();
  bench.secondLink = 'cilium_host';
  bench.ranges();
  assert.match(bench.judge(), /defaultLBServiceIPAM=none/);
  assert.deepEqual(
    bench.pool.problems().map(({ text }) => text),
    [bench.judge()],
  );
  assert.equal(bench.judge({ status: [OLD] }), 'usable');
  assert.equal(bench.pool.lossReasonOf(of('web', { status: [OLD] }), OLD), undefined);
  bench.ranges([{ ...HOST_POOL, rules: { isOfHost: true, ciliumLbIpam: 'none' } }]);
  assert.deepEqual([bench.judge(), bench.pool.problems()], ['usable', []]);
});
