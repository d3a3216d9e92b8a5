import assert from 'node:assert/strict';
import { test } from 'node:test';
import { singleOwnerClientStatus } from '../../../../src/daemon/status/explain.ts';
import type { OwnerStatus } from '../../../../src/daemon/types.ts';
import type { VipPlacement } from '../../../../src/election/ownership/subnet-index.ts';
import type { MemberName, SegmentKey } from '../../../../src/election/types.ts';
import { FIRST_PLAN_MS, mismatchOf } from '../../../../src/features/spread/facts.ts';
import type { SpreadAddress, SpreadBlocker } from '../../../../src/features/spread/spread-plan.ts';
import {
  clientStatuses,
  refusalProblems,
  type SpreadInputs,
  spreadProblems,
  spreadStatus,
  withMeasuredShares,
  withSpreadHosts,
} from '../../../../src/features/spread/status.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { instant } from '../../../../src/lib/time.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../../src/sys/constants.ts';
import { buildConfig } from '../../builders/config.ts';
import { buildElection } from '../../builders/election.ts';
import { owner } from '../../cli/support/election-status.ts';

const MEMBERS = ['h1', 'h2', 'h3', 'h4'] as MemberName[];

/** An address of h1 as `self` sees it; h4 is in another subnet. */
function facts({
  self = 'h1',
  spreadHosts = ['h1', 'h2'],
  obstacles = [],
  refusal,
}: {
  readonly self?: string;
  readonly spreadHosts?: readonly string[];
  readonly obstacles?: readonly (readonly [string, SpreadBlocker])[];
  readonly refusal?: string;
} = {}): SpreadInputs {
  const address: SpreadAddress = {
    ip: '192.0.2.10' as Ip,
    owner: 'h1' as MemberName,
    placement: { nodes: undefined } as VipPlacement,
    tenant: 'default',
    unhealthyNodes: new Map(),
    ports: [
      { protocol: IPPROTO_TCP, port: 80, by: 'connection' },
      { protocol: IPPROTO_UDP, port: 53, by: 'client' },
    ],
    nic: { ifIndex: 2 as IfIndex, name: 'eth0' },
    subnet: '192.0.2.0/24' as SegmentKey,
    isDistributedHere: self === 'h1',
    eligible: new Set(),
    spreadHosts: new Set(spreadHosts as MemberName[]),
    blockers: new Map(obstacles as [MemberName, SpreadBlocker][]),
    searchedHosts: [],
    lastSoleHost: 'h1' as MemberName,
    nodes: [],
    hosts: MEMBERS.slice(0, 3).map((name, index) => ({
      name,
      searchRole: 'passes-on',
      weight: 100,
      ip: name === self ? undefined : (`192.0.2.${index + 1}` as Ip),
      mac: `02:00:00:00:00:0${index + 1}` as Mac,
    })),
  };
  const ineligibilityOf = (name: string) => (name === 'h3' ? 'it is drained' : undefined);
  return {
    address,
    members: MEMBERS,
    owner: 'h1',
    ineligibilityOf,
    refusal,
    nodes: [],
  };
}

test('spreadStatus() gives the share of each host, and why another has none', () => {
  const { hosts, obstacle } = spreadStatus(facts({ obstacles: [['h4' as never, 'no-node']] }));
  assert.equal(obstacle, undefined);
  const [first, second, ...others] = hosts;
  assert.ok(first && second);
  assert.ok(Math.abs(first.share + second.share - 1) < 0.002);
  assert.ok(first.share > 0.4 && second.share > 0.4, `${first.share} ${second.share}`);
  assert.deepEqual(others, [
    { name: 'h3', share: 0, reason: 'it is drained' },
    { name: 'h4', share: 0, reason: 'it is not a node' },
  ]);
});

test('spreadStatus() names the host that prevents active-active', () => {
  const { hosts, obstacle } = spreadStatus(facts({ spreadHosts: [], obstacles: [['h2', 'other-settings']] }));
  assert.equal(
    obstacle,
    'the owner serves all connections until h2 has read the Services, and has the same settings for spread and excluded Nodes and the same version of lbd',
  );
  assert.deepEqual(hosts.slice(0, 3), [
    { name: 'h1', share: 1 },
    {
      name: 'h2',
      share: 0,
      reason: 'it has not read the Services yet, or has different settings for spread or excluded Nodes',
    },
    { name: 'h3', share: 0, reason: 'it is drained' },
  ]);
});

test('spreadStatus() says that a host that has never reached the API server does not know the endpoints', () => {
  const { address, ...more } = facts({ spreadHosts: [] });
  const { obstacle } = spreadStatus({ ...more, address: { ...address, lacksEndpoints: true } });
  assert.match(
    obstacle ?? '',
    /started while the API server was unreachable, and does not know.* an owner in this state serves all/,
  );
});

test("spreadStatus() names a CNI that bypasses lbd's rules", () => {
  const { obstacle } = spreadStatus(facts({ spreadHosts: [], obstacles: [['h1', 'cilium']] }));
  assert.match(obstacle ?? '', /^the owner serves all connections: Cilium .*maglev$/);
  const { obstacle: none, hosts } = spreadStatus(
    facts({ spreadHosts: ['h1'], obstacles: [['h2', 'calico']] }),
  );
  assert.equal(none, undefined);
  assert.match(hosts[1]?.reason ?? '', /^Calico's eBPF /);
});

test('spreadStatus() lists the nodes without lbd of an owner that is not a node', () => {
  const { address, ...more } = facts({ spreadHosts: ['n1'], obstacles: [['h1', 'no-node']] });
  const node = (name: string, isUp: boolean, isLastResort = false) => {
    return {
      name: name as MemberName,
      weight: 100,
      ip: '192.0.2.21' as Ip,
      mac: undefined,
      isUp,
      isLastResort,
    };
  };
  const nodes = [node('n1', true), node('n2', false), node('n3', true, true)];
  const { hosts, obstacle } = spreadStatus({ ...more, address: { ...address, nodes } });
  assert.equal(obstacle, undefined);
  assert.deepEqual(hosts.slice(-3), [
    { name: 'n1', share: 1 },
    { name: 'n2', share: 0, reason: 'it does not respond to the owner' },
    { name: 'n3', share: 0, reason: 'other hosts can serve the VIP and take precedence' },
  ]);
  const alone = spreadStatus({ ...more, address: { ...address, spreadHosts: new Set() } });
  assert.match(alone.obstacle ?? '', /^the owner is not a node, and its subnet has no node /);
  assert.equal(alone.hosts[0]?.share, 0);
});

test('spreadStatus() says why an owner that is not a node does not use a node without lbd', () => {
  const known = ['n1', 'n2', 'n3'].map((name) => ({
    name,
    ips: [],
    isExcluded: name === 'n1',
    isLastResort: false,
  }));
  const { address, ...more } = facts({ spreadHosts: ['h2'], obstacles: [['h1', 'no-node']] });
  const placement = { nodes: new Set(['n1', 'n3']) as ReadonlySet<string> } as VipPlacement;
  const edge = { ...more, address: { ...address, placement } };
  assert.deepEqual(spreadStatus({ ...edge, nodes: known }).hosts.slice(-3), [
    { name: 'n1', share: 0, reason: 'it is excluded from load balancing' },
    { name: 'n2', share: 0, reason: 'it has no ready endpoint (externalTrafficPolicy: Local)' },
    { name: 'n3', share: 0, reason: 'it has no address in the subnet, so it may be behind a router' },
  ]);
  assert.equal(
    spreadStatus({ ...facts(), nodes: known }).hosts.length,
    MEMBERS.length,
    'an owner that is a node',
  );
});

test('spreadStatus() gives all traffic to the owner while the kernel rejects the rules', () => {
  const { hosts, obstacle } = spreadStatus(facts({ refusal: 'the kernel refuses' }));
  assert.deepEqual([obstacle, hosts[0]?.share, hosts[1]?.share], ['the kernel refuses', 1, 0]);
});

test('withSpreadHosts() counts the hosts that serve a VIP besides its owner', () => {
  const [one, two, alone] = ['192.0.2.10', '192.0.2.11', '192.0.2.12'].map((ip) => owner(ip as Ip));
  assert.ok(one && two && alone);
  const spreadHosts = (...names: readonly string[]) => ({ spreadHosts: new Set(names as MemberName[]) });
  const shared = new Map([
    [one.ip, spreadHosts('edge-2', 'edge-3', 'edge-4')],
    // The owner has no endpoint, and gives all connections to another host.
    [two.ip, spreadHosts('edge-4')],
    [alone.ip, spreadHosts()],
  ]);
  const owners = [one, two, alone].map((each) => ({ ...each, owner: 'edge-2' }));
  assert.deepEqual(
    withSpreadHosts(owners, shared).map(({ otherActiveHosts }) => otherActiveHosts),
    [2, 1, undefined],
  );
});

test('spreadProblems() names each host that prevents active-active or gets no share, once', () => {
  const blockers = new Map([
    ['h2' as MemberName, 'other-settings' as const],
    ['h3' as MemberName, 'no-node' as const],
    ['h4' as MemberName, 'blocked' as const],
    ['h5' as MemberName, 'cilium' as const],
    ['h6' as MemberName, 'cilium' as const],
  ]);
  const ips = ['192.0.2.10', '192.0.2.11', '192.0.2.12'] as Ip[];
  const shared = new Map(ips.map((ip) => [ip, { ip, blockers, spreadHosts: new Set<MemberName>() }]));
  assert.deepEqual(
    spreadProblems(shared, () => 'h1').map(({ severity, text, remedy }) => [severity, text, remedy]),
    [
      [
        'warning',
        'h2 prevents active-active for 192.0.2.10 and 2 more: it has different settings for spread or excluded Nodes',
        'ssh h2 cat /etc/lbd.toml | diff /etc/lbd.toml -',
      ],
      [
        'warning',
        'h4 gets no share of the traffic of 192.0.2.10 and 2 more: the network drops its replies to clients',
        'lbctl explain 192.0.2.10',
      ],
      [
        'warning',
        "h5 and 1 more cannot serve VIPs active-active: Cilium handles Services with eBPF, before lbd's rules see a packet; use its own loadBalancer.algorithm: maglev",
        'lbctl check',
      ],
    ],
  );
  assert.deepEqual(
    spreadProblems(new Map(), () => 'h1'),
    [],
  );
  const problems = (more: object, unanswered?: ReadonlySet<MemberName>) => {
    const address = { ip: ips[0] as Ip, blockers: new Map(), spreadHosts: new Set<MemberName>(), ...more };
    return spreadProblems(new Map([[address.ip, address]]), () => 'h1', unanswered).map((each) => each.text);
  };
  assert.match(
    problems({ isLimitedToOneHost: true }).join(),
    /^only one host serves 192\.0\.2\.10: .* too many different sets/,
  );
  const untried = { blockers: new Map([['h2', 'untried']]) };
  assert.deepEqual(problems(untried), [], 'trials take some seconds');
  assert.match(
    problems(untried, new Set(['h2' as MemberName])).join(),
    /^h2 gets no share .* responds to its test connection$/,
  );
  const [{ text } = { text: '' }] = spreadProblems(shared, () => 'h3');
  assert.match(
    text,
    /^no host serves 192\.0\.2\.10 and 2 more: the owner is not a node, and its subnet has no node /,
  );
});

test('refusalProblems() names the VIPs for each reason, unless the configuration already has a warning', () => {
  const refused = new Map([
    ['192.0.2.10' as Ip, 'no-gossip' as const],
    ['192.0.2.11' as Ip, 'proxy-mode' as const],
    ['192.0.2.12' as Ip, 'proxy-mode' as const],
  ]);
  const proxied =
    'the owner of 192.0.2.11 and 1 more serves all connections: with ipMode Proxy, kube-proxy on other hosts has no rule for the VIP';
  const config = (spread?: true) => buildConfig({ local: spread ? { spread } : {} });
  const [alone = '', ...others] = refusalProblems(refused, config()).map(({ text }) => text);
  assert.match(alone, /^the owner of 192\.0\.2\.10 .* no \[gossip\]/);
  assert.deepEqual(others, [proxied]);
  assert.deepEqual(
    refusalProblems(refused, config(true)).map(({ text }) => text),
    [proxied],
  );
});

test('clientStatuses() names the same host on each host', () => {
  const names = new Set<string | undefined>();
  for (let port = 40_000; port < 40_020; port++) {
    const client = { ip: '198.51.100.7' as Ip, port };
    const [here, there] = ['h1', 'h3'].map((self) => clientStatuses(facts({ self }), client, 7));
    assert.deepEqual(here, there);
    const [tcp, udp] = here ?? [];
    assert.deepEqual([tcp?.ports, udp?.ports], [['TCP 80'], ['UDP 53']]);
    names.add(tcp?.host);
  }
  assert.deepEqual([...names].sort(), ['h1', 'h2']);
});

test("clientStatuses() requests the client's port when the result depends on it", () => {
  const client = { ip: '2001:db8::7' as Ip, port: undefined };
  const [tcp, udp] = clientStatuses(facts(), client, 7);
  assert.equal(tcp?.host, undefined);
  assert.equal(tcp?.reason, "depends on the client's port: specify one, as in [2001:db8::7]:40000");
  assert.ok(udp?.host);
});

test('the owner serves every client of a VIP that is not distributed', () => {
  const client = { ip: '198.51.100.7' as Ip, port: 40_000 };
  const reason = 'the owner serves all connections';
  const ports = ['TCP 80', 'UDP 53'];
  assert.deepEqual(clientStatuses(facts({ spreadHosts: [] }), client, 7), [{ host: 'h1', ports, reason }]);
  assert.deepEqual(singleOwnerClientStatus('local', 'h1'), { host: 'h1', ports: [], reason });
  assert.equal(singleOwnerClientStatus('virtual', undefined).reason, 'routers choose the host');
});

test("each host's measured share is shown next to its planned share, even where they differ", () => {
  const known = facts();
  const measured = {
    byHost: new Map([
      ['h1', 120],
      ['h3', 40],
    ]),
    forMs: 20_000,
  };
  const status = spreadStatus({ ...known, measured });
  const [first, second] = status.hosts.map(({ share }) => share);
  const expected = {
    connections: 160,
    forMs: 20_000,
    hosts: [
      { name: 'h1', share: 0.75, planned: first },
      { name: 'h2', share: 0, planned: second },
      { name: 'h3', share: 0.25, planned: 0 },
    ],
  };
  assert.deepEqual(status.measured, expected);
  assert.equal(spreadStatus(known).measured, undefined);
  const { ip } = known.address;
  const inStatus = (byHost: ReadonlyMap<string, number>) =>
    withMeasuredShares([{ ip } as OwnerStatus], new Map([[ip, known.address]]), () => ({
      ...measured,
      byHost,
    }));
  assert.deepEqual(inStatus(measured.byHost), [{ ip, measured: expected }]);
  assert.deepEqual(inStatus(new Map()), [{ ip }]);
});

test('spreadProblems() does not blame the settings of a host with the same configuration, which may be starting', () => {
  const ip = '192.0.2.10' as Ip;
  const blockers = new Map([['h2' as MemberName, 'other-settings' as const]]);
  const vips = new Map([[ip, { ip, blockers, spreadHosts: new Set<MemberName>() }]]);
  const reasonsAfter = (ms: number, configDigest: string) => {
    const { peers } = buildElection({
      members: [
        { name: 'h1', meta: { configDigest: 'aaaaaaaa' } },
        { name: 'h2', meta: { configDigest } },
      ],
    });
    const problems = spreadProblems(
      vips,
      () => 'h1',
      new Set(),
      (host) => mismatchOf(peers, 'h1', host, instant(ms)),
    );
    return problems.map(({ text }) => text.split(': ')[1]);
  };
  assert.deepEqual(reasonsAfter(FIRST_PLAN_MS - 1, 'aaaaaaaa'), []);
  assert.deepEqual(reasonsAfter(FIRST_PLAN_MS, 'aaaaaaaa'), [
    'it has not read their Services, or differs in a setting such as allow_spread_annotation',
  ]);
  assert.deepEqual(reasonsAfter(0, 'bbbbbbbb'), ['it has different settings for spread or excluded Nodes']);
});
