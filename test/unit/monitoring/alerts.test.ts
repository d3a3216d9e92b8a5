import assert from 'node:assert/strict';
import { test } from 'node:test';
import { programs } from '../../../scripts/debian/commands.ts';
import { problemsPage } from '../../../scripts/reference/problems.ts';
import { kindOf } from '../../../src/daemon/messages/problems/problem-codes.ts';
import { PREDECESSOR_WARNING_MS } from '../../../src/lib/compat.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { type RuleTest, SKIP, testRules } from './promtool.ts';
import { PANEL_QUERIES } from './queries.ts';
import { RULES, RULES_FILE } from './rules.ts';

/**
 * Each alert fires for its incident, once for all hosts, and is quiet when something like it is normal. Values are one a minute, in
 * promtool's notation: `1x5` is six times 1, `_` nothing, `stale` the end of a series.
 */

type Series = Readonly<Record<string, string>>;

type Case = {
  readonly title: string;
  readonly series: Series;
  readonly atMinute: number;
};

type Expected = { readonly labels?: Series; readonly says: Series };

type AlertCases = {
  /** Its labels besides those of the targets, and its annotations besides the constant ones. */
  readonly firing: Case & Expected & { readonly further?: readonly Expected[] };
  readonly alsoFiring?: readonly AlertCases['firing'][];
  /** Looked at in every minute up to `atMinute`, or in every hour when it takes a day. */
  readonly quiet: readonly Case[];
};

const DAY = 1_440;

const ROUTED = 'ip="203.0.113.1",kind="virtual",interface="kube-lb0"';
const LAYER_2 = 'ip="192.0.2.10",kind="local",interface="eth0"';

/** A host with gossip, and how many VIPs of the cluster it finds without a host, or silent. */
function gossiping(host: string, homeless: string, silent = '0x9'): Series {
  return { [`lbd_homeless_addresses@${host}`]: homeless, [`lbd_silent_addresses@${host}`]: silent };
}

/** A host without gossip: the VIPs that it has, how many it does not serve, and its BGP session if it has a peer. */
function alone(host: string, held: readonly string[], missing: number, session?: string): Series {
  return {
    ...Object.fromEntries(held.map((labels) => [`lbd_address_info@${host}{${labels}}`, '1x9'])),
    [`lbd_addresses@${host}{state="held"}`]: `${held.length}x9`,
    [`lbd_addresses@${host}{state="unserved"}`]: `${missing}x9`,
    [`lbd_addresses_unlisted@${host}`]: '0x9',
    ...(session !== undefined && { [`lbd_bgp_session_up@${host}{peer="tor"}`]: session }),
  };
}

/** A host whose only BGP session the old load balancer has had for so long. */
function waiting(forMs: number): Series {
  return {
    ...alone('h1', [ROUTED], 0, '0x9'),
    'lbd_bgp_session_wait_seconds@h1{peer="tor"}': `${forMs / 1_000}x9`,
  };
}

function notAnswering(count: number, title: string, series: Series): AlertCases['firing'] {
  return { title, series, atMinute: 2, says: { summary: `VIPs that do not answer: ${count}.` } };
}

function unserved(count: number, title: string, series: Series): AlertCases['firing'] {
  const summary = `VIPs that no host serves, or that a host cannot add: ${count}.`;
  return { title, series, atMinute: 2, says: { summary } };
}

/** The target `h1` is the member `edge1`. */
function observer(host: string, alive: number, dead: readonly string[]): Series {
  return {
    [`up@${host}`]: '1x20',
    [`process_start_time_seconds@${host}`]: '5x20',
    [`lbd_members@${host}{state="alive"}`]: `${alive}x20`,
    [`lbd_members@${host}{state="dead"}`]: `${dead.length}x20`,
    [`lbd_host_info@${host}{member="${host.replace('h', 'edge')}"}`]: '1x20',
    ...Object.fromEntries(dead.map((name) => [`lbd_member_dead@${host}{member="${name}"}`, '1x20'])),
  };
}

function downTarget(host: string, member: string): Series {
  return {
    [`up@${host}`]: '1 1 0x18',
    [`lbd_build_info@${host}{version="1"}`]: '1 1 stale',
    [`lbd_host_info@${host}{member="${member}"}`]: '1 1 stale',
  };
}

function deadHosts(
  [first, ...others]: readonly [string, ...string[]],
  title: string,
  series: Series,
): AlertCases['firing'] {
  const of = (member: string): Expected => ({
    labels: { member },
    says: { summary: `Host ${member} is down or not running lbd.`, hosts: member },
  });
  return { title, series, atMinute: 12, ...of(first), further: others.map(of) };
}

function pending(count: number, title: string, series: Series): AlertCases['firing'] {
  return { title, series, atMinute: 6, says: { summary: `Services that are still pending: ${count}.` } };
}

/** Neither alert about VIPs may fire for these. */
const HARMLESS: readonly Case[] = [
  { title: 'pods restart', series: gossiping('h1', '0 0 1 0 0 0 0'), atMinute: 6 },
  {
    title: 'a failover fixes a silent VIP',
    series: gossiping('h1', '0x6', '0 0 1 0 0 0 0'),
    atMinute: 6,
  },
  {
    title: 'one host leaves a VIP to the others, because it is the IP of its router',
    series: { ...alone('h1', [], 1), ...gossiping('h1', '0x9') },
    atMinute: 6,
  },
  {
    title: 'an isolated host cannot see the owners',
    series: {
      ...gossiping('h1', '2x9'),
      ...gossiping('h2', '0x9'),
      'lbd_segment_isolated@h1{segment="192.0.2.0/24"}': '1x9',
      'lbd_segment_isolated@h2{segment="192.0.2.0/24"}': '0x9',
    },
    atMinute: 6,
  },
  {
    title: 'probing',
    series: { ...alone('h1', [], 0), 'lbd_addresses@h1{state="probing"}': '1x9' },
    atMinute: 6,
  },
  {
    title: 'a host without gossip is drained',
    series: { ...alone('h1', [], 1, '1x9'), 'lbd_drained@h1': '1x9', ...alone('h2', [ROUTED], 0, '1x9') },
    atMinute: 6,
  },
  {
    title: 'a host without gossip is drained, and the other has more VIPs than it lists',
    series: {
      ...alone('h1', [], 3),
      'lbd_drained@h1': '1x9',
      ...alone('h2', [ROUTED], 0),
      'lbd_addresses@h2{state="held"}': '3x9',
      'lbd_addresses_unlisted@h2': '2x9',
    },
    atMinute: 6,
  },
  {
    title: 'one of two hosts of a routed VIP has no session',
    series: { ...alone('h1', [ROUTED], 0, '0x9'), ...alone('h2', [ROUTED], 0, '1x9') },
    atMinute: 6,
  },
  {
    title: 'one of two sessions is down',
    series: { ...alone('h1', [ROUTED], 0, '0x9'), 'lbd_bgp_session_up@h1{peer="spine"}': '1x9' },
    atMinute: 6,
  },
  { title: 'the old load balancer has the session', series: waiting(PREDECESSOR_WARNING_MS), atMinute: 6 },
  { title: 'the only host restarts', series: alone('h1', [ROUTED], 0, '1 1 0 1x6'), atMinute: 6 },
  { title: 'a layer 2 VIP needs no session', series: alone('h1', [LAYER_2], 0, '0x9'), atMinute: 6 },
];

/** `lbd_drained@h1{…}` is the series of host h1. */
const CASES = {
  LbdAddressUnserved: {
    firing: unserved(2, 'no host may have two VIPs', {
      ...gossiping('h1', '2x9'),
      ...gossiping('h2', '2x9'),
    }),
    alsoFiring: [
      unserved(1, 'the kernel refuses a VIP', {
        'lbd_addresses@h1{state="failed"}': '1x9',
        ...gossiping('h1', '0x9'),
      }),
      unserved(2, 'all hosts are isolated', {
        ...gossiping('h1', '2x9'),
        'lbd_segment_isolated@h1{segment="192.0.2.0/24"}': '1x9',
      }),
      unserved(1, 'no host may have a VIP, and there is no gossip', {
        ...alone('h1', [], 1),
        ...alone('h2', [], 1),
      }),
    ],
    quiet: HARMLESS,
  },
  LbdVipNotAnswering: {
    firing: notAnswering(1, 'a VIP is silent, and one scrape comes during its failover', {
      ...gossiping('h1', '0x9', '1 0 1x7'),
      ...gossiping('h2', '0x9', '1x9'),
    }),
    alsoFiring: [
      notAnswering(1, 'no host of a routed VIP has a session, and there is no gossip', {
        ...alone('h1', [ROUTED], 0, '0x9'),
        ...alone('h2', [], 1, '1x9'),
        'lbd_drained@h2': '1x9',
      }),
    ],
    quiet: [
      ...HARMLESS,
      {
        title: 'LbdAddressUnserved reports the incident',
        series: { ...alone('h1', [], 1), ...alone('h2', [], 1) },
        atMinute: 6,
      },
    ],
  },
  LbdAddressOnTwoHosts: {
    firing: {
      title: 'two hosts have the same two addresses',
      series: {
        'lbd_address_info@h1{ip="192.0.2.10",kind="local",interface="eth0"}': '1x9',
        'lbd_address_info@h2{ip="192.0.2.10",kind="local",interface="eth1"}': '1x9',
        'lbd_address_info@h1{ip="192.0.2.12",kind="local",interface="eth0"}': '1x9',
        'lbd_address_info@h3{ip="192.0.2.12",kind="local",interface="eth0"}': '1x9',
        'lbd_address_info@h3{ip="192.0.2.11",kind="local",interface="eth0"}': '1x9',
      },
      atMinute: 4,
      says: {
        summary: 'Layer 2 VIPs with duplicate owners: 2.',
        addresses: '192.0.2.10, 192.0.2.12',
      },
    },
    quiet: [
      {
        title: 'addresses move between the scrapes of two hosts, one after the other',
        series: Object.fromEntries(
          Array.from({ length: 9 }, (_, index) => [
            [
              `lbd_address_info@h1{ip="192.0.2.${index}",kind="local",interface="eth0"}`,
              `1x${index + 2} stale`,
            ],
            [
              `lbd_address_info@h2{ip="192.0.2.${index}",kind="local",interface="eth0"}`,
              `${'_ '.repeat(index + 2)}1x9`,
            ],
          ]).flat(),
        ),
        atMinute: 12,
      },
      {
        title: 'a virtual address is on every host',
        series: {
          'lbd_address_info@h1{ip="203.0.113.1",kind="virtual",interface="kube-lb0"}': '1x9',
          'lbd_address_info@h2{ip="203.0.113.1",kind="virtual",interface="kube-lb0"}': '1x9',
        },
        atMinute: 9,
      },
    ],
  },
  LbdForeignAnswer: {
    firing: {
      title: 'a machine answers for an address of h2',
      series: {
        'lbd_addresses@h1{state="conflict"}': '0x9',
        'lbd_addresses@h2{state="conflict"}': '1x9',
      },
      atMinute: 2,
      says: { summary: 'IP conflict: another machine is using a VIP.', hosts: 'h2' },
    },
    quiet: [
      {
        title: 'it stops when lbd defends the address',
        series: { 'lbd_addresses@h1{state="conflict"}': '0 1 0 0 0' },
        atMinute: 4,
      },
    ],
  },
  LbdHostDead: {
    firing: deadHosts(['edge3'], 'two hosts see the third one dead, and its target is down', {
      ...observer('h1', 2, ['edge3']),
      ...observer('h2', 2, ['edge3']),
      ...downTarget('h3', 'edge3'),
    }),
    alsoFiring: [
      deadHosts(['edge3', 'edge4'], 'two hosts are dead, and one of them is not scraped', {
        ...observer('h1', 2, ['edge3', 'edge4']),
        ...observer('h2', 2, ['edge3', 'edge4']),
        ...downTarget('h3', 'edge3'),
      }),
      deadHosts(['edge3'], 'an isolated host sees all others dead', {
        ...observer('h1', 2, ['edge3']),
        ...observer('h2', 2, ['edge3']),
        ...observer('h3', 1, ['edge1', 'edge2']),
      }),
      deadHosts(['edge2', 'edge3'], 'one host is dead, and lbd was stopped on another', {
        ...observer('h1', 1, ['edge3']),
        'lbd_member_dead@h1{member="edge2"}': '0x20',
        ...downTarget('h2', 'edge2'),
      }),
      deadHosts(['edge1'], 'lbd exited on the only host', downTarget('h1', 'edge1')),
      deadHosts(['edge2'], 'the survivor restarts and no longer knows the dead host', {
        ...observer('h1', 1, []),
        'lbd_member_dead@h1{member="edge2"}': '1x3 stale',
        'process_start_time_seconds@h1': '5x3 9x16',
        ...downTarget('h2', 'edge2'),
      }),
      deadHosts(['edge2'], 'a host was dead and forgotten, has rejoined, and cannot be scraped', {
        ...observer('h1', 2, []),
        'lbd_member_dead@h1{member="edge2"}': '1 stale',
        'lbd_member_removed@h1{member="edge2"}': '_ 1 0x18',
        ...downTarget('h2', 'edge2'),
      }),
    ],
    quiet: [
      {
        title: 'a host reboots',
        series: {
          ...observer('h2', 1, []),
          'lbd_member_dead@h2{member="edge1"}': '_ _ 1 1 1 stale',
          'up@h1': '1 1 0 0 0 1x5',
          'lbd_host_info@h1{member="edge1"}': '1 1 stale _ _ 1x5',
        },
        atMinute: 10,
      },
      {
        title:
          'a dead host is forgotten and stays in the scrape configuration, and the survivor restarts before and after',
        series: {
          ...observer('h1', 1, []),
          'lbd_member_dead@h1{member="edge2"}': '_ _ 1 1 stale',
          'lbd_member_removed@h1{member="edge2"}': '_ _ _ _ 1 1 stale',
          'process_start_time_seconds@h1': '1 5x4 9x14',
          ...downTarget('h2', 'edge2'),
        },
        atMinute: 15,
      },
      { title: 'a target that never was lbd', series: { 'up@other': '0x12' }, atMinute: 10 },
    ],
  },
  LbdHostIsolated: {
    firing: {
      title: 'one host on both subnets of its NIC',
      series: {
        'lbd_segment_isolated@h1{segment="192.0.2.0/24"}': '1x9',
        'lbd_segment_isolated@h1{segment="2001:db8::/64"}': '1x9',
        'lbd_segment_isolated@h2{segment="192.0.2.0/24"}': '0x9',
      },
      atMinute: 2,
      says: { summary: 'A host is isolated on one of its subnets.', hosts: 'h1' },
    },
    quiet: [
      {
        title: 'a switch restarts',
        series: { 'lbd_segment_isolated@h1{segment="192.0.2.0/24"}': '0 1 0 0' },
        atMinute: 3,
      },
    ],
  },
  LbdHostNotForwarding: {
    firing: {
      title: 'one host has lost its routes to the pods',
      series: {
        'lbd_forwarding_failing@h1{family="ipv4"}': '0x5',
        'lbd_forwarding_failing@h2{family="ipv4"}': '1x5',
        'lbd_forwarding_failing@h2{family="ipv6"}': '1x5',
      },
      atMinute: 2,
      says: { summary: 'A host cannot forward traffic to pods.', hosts: 'h2' },
    },
    quiet: [
      {
        title: 'kube-proxy restores its rules within a minute',
        series: { 'lbd_forwarding_failing@h1{family="ipv4"}': '0 1 0x3' },
        atMinute: 2,
      },
    ],
  },
  LbdServiceProbeFailed: {
    firing: {
      title: 'two hosts report the same owner',
      series: {
        'lbd_service_probe_failures@h1{owner="edge2"}': '2x5',
        'lbd_service_probe_failures@h2{owner="edge2"}': '2x5',
      },
      atMinute: 2,
      labels: { owner: 'edge2' },
      says: { summary: 'VIPs of Services that do not answer through edge2: 2.', hosts: 'edge2' },
    },
    quiet: [
      {
        title: 'the VIP moves within a minute',
        series: { 'lbd_service_probe_failures@h1{owner="edge2"}': '_ 1 stale' },
        atMinute: 4,
      },
    ],
  },
  LbdServiceUnanswered: {
    firing: {
      title: 'two hosts report the same Service',
      series: {
        'lbd_service_unanswered@h1{name="shop/web"}': '1x5',
        'lbd_service_unanswered@h2{name="shop/web"}': '1x5',
      },
      atMinute: 2,
      labels: { name: 'shop/web' },
      says: { summary: 'Clients of shop/web get no answer through any host.' },
    },
    quiet: [
      {
        title: 'the Service recovers within a minute',
        series: { 'lbd_service_unanswered@h1{name="shop/web"}': '_ 1 stale' },
        atMinute: 4,
      },
    ],
  },
  LbdBgpSessionDown: {
    firing: {
      title: 'three hosts lose one of their two peers, and one host is drained',
      series: Object.fromEntries(
        ['h1', 'h2', 'h3'].flatMap((host) => [
          [`lbd_bgp_session_up@${host}{peer="tor"}`, '0x9'],
          [`lbd_bgp_session_up@${host}{peer="spine"}`, '1x9'],
          [`lbd_drained@${host}`, host === 'h2' ? '1x9' : '0x9'],
        ]),
      ),
      atMinute: 2,
      labels: { peer: 'tor' },
      says: { summary: 'BGP sessions with peer "tor" that are down: 2.', hosts: 'h1, h3' },
    },
    alsoFiring: [
      {
        title: 'the wait for the old load balancer lasts',
        series: waiting(PREDECESSOR_WARNING_MS),
        atMinute: 2,
        labels: { peer: 'tor' },
        says: { summary: 'BGP sessions with peer "tor" that are down: 1.', hosts: 'h1' },
      },
    ],
    quiet: [
      { title: 'a migration is under way', series: waiting(PREDECESSOR_WARNING_MS - 1_000), atMinute: 6 },
      {
        title: 'lbd restarts on one host after the other',
        series: {
          'lbd_bgp_session_up@h1{peer="tor"}': '1 0 1x7',
          'lbd_bgp_session_up@h2{peer="tor"}': '1 1 0 1x6',
          'lbd_bgp_session_up@h3{peer="tor"}': '1 1 1 0 1x5',
        },
        atMinute: 8,
      },
      {
        title: 'a host reboots',
        series: { 'lbd_bgp_session_up@h1{peer="tor"}': '1 stale _ _ 0 0 1x3' },
        atMinute: 8,
      },
      {
        title: 'a drained host is recabled',
        series: { 'lbd_bgp_session_up@h1{peer="tor"}': '1 0x8', 'lbd_drained@h1': '1x9' },
        atMinute: 9,
      },
    ],
  },
  LbdServicePending: {
    firing: pending(2, 'each host counts the same two Services', {
      'lbd_pending_services@h1': '2x9',
      'lbd_pending_services@h2': '2x9',
      'lbd_services@h2{allocation="refused"}': '2x9',
    }),
    quiet: [
      { title: 'a DHCP server is slow', series: { 'lbd_pending_services@h1': '0 1 1 0x9' }, atMinute: 9 },
      {
        title: 'a Service with a VIP waits for another one',
        series: { 'lbd_pending_services@h1': '0x9', 'lbd_services@h1{allocation="probing"}': '1x9' },
        atMinute: 9,
      },
      {
        title: 'a host lost the API server just before the Service got its VIP',
        series: {
          'lbd_pending_services@h1': '1x9',
          'lbd_kubernetes_reachable@h1': '0x9',
          'lbd_pending_services@h2': '0x9',
        },
        atMinute: 9,
      },
    ],
  },
  LbdNoAllocator: {
    firing: {
      title: 'hosts reach the API server, and none allocates',
      series: {
        'lbd_allocator@h1': '0x9',
        'lbd_allocator@h2': '0x9',
        'lbd_kubernetes_reachable@h1': '1x9',
        'lbd_kubernetes_reachable@h2': '0x9',
      },
      atMinute: 3,
      says: { summary: 'No host is the allocator: new Services stay pending.' },
    },
    quiet: [
      {
        title: 'the API server is away, which is an alert of its own',
        series: { 'lbd_allocator@h1': '0x9', 'lbd_kubernetes_reachable@h1': '0x9' },
        atMinute: 9,
      },
      {
        title: 'another host becomes the allocator',
        series: {
          'lbd_allocator@h1': '1 1 0x9',
          'lbd_allocator@h2': '0 0 0 1x9',
          'lbd_kubernetes_reachable@h1': '1x9',
        },
        atMinute: 9,
      },
    ],
  },
  LbdTwoAllocators: {
    firing: {
      title: 'two hosts allocate',
      series: { 'lbd_allocator@h1': '1x9', 'lbd_allocator@h2': '1x9', 'lbd_allocator@h3': '0x9' },
      atMinute: 6,
      says: { summary: '2 hosts are acting as the allocator.', hosts: 'h1, h2' },
    },
    quiet: [
      {
        title: 'the Lease moves between the scrapes of two hosts',
        series: { 'lbd_allocator@h1': '1 1 1 0x9', 'lbd_allocator@h2': '0 0 1 1x9' },
        atMinute: 9,
      },
    ],
  },
  LbdApiServerAway: {
    firing: {
      title: 'two of three hosts do not reach it',
      series: {
        'lbd_kubernetes_reachable@h1': '0x9',
        'lbd_kubernetes_reachable@h2': '1x9',
        'lbd_kubernetes_reachable@h3': '0x9',
      },
      atMinute: 6,
      says: {
        summary: 'lbd cannot reach the API server.',
        hosts: 'h1, h3',
      },
    },
    quiet: [
      {
        title: 'the API server restarts',
        series: { 'lbd_kubernetes_reachable@h1': '1 0 0 0 1x5' },
        atMinute: 9,
      },
    ],
  },
  LbdTokenExpiring: {
    firing: {
      title: 'an eighth of its life is left',
      series: {
        'lbd_kubernetes_token_expiry_seconds@h1': '450-60x9',
        'lbd_kubernetes_token_lifetime_seconds@h1': '3600x9',
        'lbd_kubernetes_token_expiry_seconds@h2': '3000-60x9',
        'lbd_kubernetes_token_lifetime_seconds@h2': '3600x9',
      },
      atMinute: 5,
      says: {
        summary: 'lbd cannot renew its ServiceAccount token, which has 4.167% of its lifetime left.',
        hosts: 'h1',
      },
    },
    quiet: [
      {
        title: 'lbd renews a token of an hour when half of that is over',
        series: {
          'lbd_kubernetes_token_expiry_seconds@h1': '1980-60x3 3600-60x9',
          'lbd_kubernetes_token_lifetime_seconds@h1': '3600x13',
        },
        atMinute: 12,
      },
    ],
  },
  LbdPoolFull: {
    firing: {
      title: 'nine of ten IPv4 addresses are used',
      series: {
        'lbd_pool_family_addresses@h1{pool="a",family="ipv4",state="free"}': '1x9',
        'lbd_pool_family_addresses@h1{pool="a",family="ipv4",state="used"}': '9x9',
        'lbd_pool_family_addresses@h2{pool="a",family="ipv4",state="free"}': '1x9',
        'lbd_pool_family_addresses@h2{pool="a",family="ipv4",state="used"}': '9x9',
        'lbd_pool_family_addresses@h1{pool="a",family="ipv6",state="free"}': '256x9',
        'lbd_pool_family_addresses@h1{pool="a",family="ipv6",state="used"}': '0x9',
      },
      atMinute: 6,
      labels: { pool: 'a', family: 'ipv4' },
      says: { summary: 'Pool "a" has 10% of its ipv4 addresses free.' },
    },
    quiet: [
      {
        title: 'eight of ten are used, and the only one of another pool',
        series: {
          'lbd_pool_family_addresses@h1{pool="a",family="ipv4",state="free"}': '2x9',
          'lbd_pool_family_addresses@h1{pool="a",family="ipv4",state="used"}': '8x9',
          'lbd_pool_family_addresses@h1{pool="b",family="ipv4",state="free"}': '0x9',
          'lbd_pool_family_addresses@h1{pool="b",family="ipv4",state="used"}': '1x9',
        },
        atMinute: 9,
      },
    ],
  },
  LbdConfigurationsDiffer: {
    firing: {
      title: 'one of three hosts differs',
      series: {
        'lbd_members_drifting@h1': '1x15',
        'lbd_members_drifting@h2': '2x15',
        'lbd_members_drifting@h3': '1x15',
      },
      atMinute: 11,
      says: { summary: 'Hosts have different configurations.', hosts: 'h2' },
    },
    quiet: [
      {
        title: 'a new configuration is brought to one host after the other',
        series: { 'lbd_members_drifting@h1': '0 1x5 0x9', 'lbd_members_drifting@h2': '0 2x3 0x11' },
        atMinute: 15,
      },
    ],
  },
  LbdReloadRefused: {
    firing: {
      title: 'two hosts got the same bad file',
      series: {
        'lbd_config_last_reload_successful@h1': '0x9',
        'lbd_config_last_reload_successful@h2': '0x9',
        'lbd_config_last_reload_successful@h3': '1x9',
      },
      atMinute: 6,
      says: {
        summary: 'A reload failed: the configuration or the gossip keys are invalid.',
        hosts: 'h1, h2',
      },
    },
    quiet: [
      {
        title: 'somebody corrects a typing error',
        series: { 'lbd_config_last_reload_successful@h1': '1 0 0 1x9' },
        atMinute: 9,
      },
    ],
  },
  LbdUdpBlocked: {
    firing: {
      title: 'a firewall between two hosts',
      series: { 'lbd_members_udp_lost@h1': '1x9', 'lbd_members_udp_lost@h2': '1x9' },
      atMinute: 6,
      says: { summary: 'Gossip over UDP is blocked between hosts.', hosts: 'h1, h2' },
    },
    quiet: [
      {
        title: 'a firewall is loaded anew',
        series: { 'lbd_members_udp_lost@h1': '0 1 1 0x9' },
        atMinute: 9,
      },
    ],
  },
  LbdSettingsUndone: {
    firing: {
      title: 'a sysctl and a VIP are reverted every minute',
      series: {
        'lbd_repairs_total@h1{of="sysctl"}': '0+1x30',
        'lbd_repairs_total@h1{of="local"}': '0+1x30',
        'lbd_repairs_total@h2{of="sysctl"}': '0x30',
      },
      atMinute: 20,
      says: { summary: 'Another program keeps reverting network settings that lbd manages.', hosts: 'h1' },
    },
    quiet: [
      {
        title: 'a network manager restarts, and 200 addresses are repaired',
        series: { 'lbd_repairs_total@h1{of="local"}': '0x5 200x30' },
        atMinute: 30,
      },
    ],
  },
  LbdHostPauses: {
    firing: {
      title: 'a machine without processor time stands still every ten minutes',
      series: {
        'lbd_pauses_total@h1': '0x9 1x9 2x9 3x9 4x9 5x9 6x9',
        'lbd_pauses_total@h2': '0x70',
      },
      atMinute: 60,
      says: {
        summary: 'A host was paused 6 times in the last hour.',
        hosts: 'h1',
      },
    },
    quiet: [
      {
        title: 'a virtual machine moves there and back',
        series: { 'lbd_pauses_total@h1': '0x9 1x29 2x60' },
        atMinute: 90,
      },
    ],
  },
  LbdError: {
    firing: {
      title: 'two hosts lose their default route',
      series: {
        'lbd_problems_by_code@h1{code="default-route-lost",severity="error"}': '1x9',
        'lbd_problems_by_code@h2{code="default-route-lost",severity="error"}': '2x9',
        'lbd_problems_by_code@h3{code="drained",severity="warning"}': '1x9',
      },
      atMinute: 6,
      labels: { code: 'default-route-lost' },
      says: {
        summary: 'lbd reports the error default-route-lost.',
        hosts: 'h1, h2',
        help: '/usr/share/doc/lbd/reference/problems.md#default-route-lost',
      },
    },
    quiet: [
      {
        title: 'an error with its own alert, and a brief one',
        series: {
          'lbd_problems_by_code@h1{code="isolated",severity="error"}': '1x9',
          'lbd_problems_by_code@h1{code="nic-down",severity="error"}': '1 1 stale',
        },
        atMinute: 9,
      },
    ],
  },
  LbdHostDrained: {
    firing: {
      title: 'one host all day',
      series: {
        'lbd_drained@h1': `1x${DAY + 60}`,
        'lbd_drained@h2': `0x${DAY + 60}`,
        'lbd_drained@new': `_x${DAY} 1x60`,
      },
      atMinute: DAY + 60,
      says: { summary: 'A host has been drained for a day.', hosts: 'h1' },
    },
    quiet: [
      {
        title: 'two hosts, one after the other',
        series: { 'lbd_drained@h1': `1x${DAY / 2} 0x${DAY}`, 'lbd_drained@h2': `0x${DAY / 2} 1x${DAY}` },
        atMinute: DAY + 120,
      },
      { title: 'a host that is new', series: { 'lbd_drained@h1': '1x99' }, atMinute: 99 },
    ],
  },
} satisfies Readonly<Record<string, AlertCases>>;

/** The targets of two clusters have the same job. */
const CLUSTER = { cluster: 'a', job: 'lbd' };

function inputSeries(series: Series, cluster: string): RuleTest['input_series'] {
  return Object.entries(series).map(([name, values]) => {
    const [, metric = '', host = '', labels = ''] = /^(\w+)@(\w+)(?:\{(.*)\})?$/.exec(name) ?? [];
    const all = [
      `instance="${host}"`,
      `cluster="${cluster}"`,
      'job="lbd"',
      ...(labels === '' ? [] : [labels]),
    ];
    return { series: `${metric}{${all.join(',')}}`, values };
  });
}

function expected(alert: string, { labels = {}, says }: Expected) {
  const rule = RULES.find((each) => each.alert === alert) ?? assert.fail(`there is no alert ${alert}`);
  return {
    exp_labels: { ...rule.labels, ...CLUSTER, ...labels },
    exp_annotations: { ...rule.annotations, ...says },
  };
}

function testsOf(alert: string, { firing, alsoFiring = [], quiet }: AlertCases): readonly RuleTest[] {
  const fires = [firing, ...alsoFiring].map((each): RuleTest => {
    const { title, series, atMinute, further = [] } = each;
    const exp_alerts = [each, ...further].map((one) => expected(alert, one));
    return {
      name: `${alert} fires: ${title}`,
      interval: '1m',
      input_series: inputSeries(series, 'a'),
      alert_rule_test: [{ eval_time: `${atMinute}m`, alertname: alert, exp_alerts }],
    };
  });
  const silent = quiet.map(({ title, series, atMinute }): RuleTest => {
    return {
      name: `${alert} is quiet: ${title}`,
      interval: '1m',
      input_series: inputSeries(series, 'a'),
      alert_rule_test: Array.from({ length: atMinute < DAY ? atMinute + 1 : atMinute / 60 }, (_, index) => {
        const time = atMinute < DAY ? `${index}m` : `${index}h`;
        return { eval_time: time, alertname: alert, exp_alerts: [] };
      }),
    };
  });
  return [...fires, ...silent];
}

test('every alert has test cases', () => {
  assert.deepEqual(
    RULES.map(({ alert }) => alert),
    Object.keys(CASES),
  );
});

if (IS_TEST_ALL)
  test('every alert fires once for its incident, and stays quiet in a similar but normal situation', {
    skip: SKIP,
  }, () => {
    const { LbdHostDrained, ...others } = CASES;
    const tests = Object.entries(others).flatMap(([alert, cases]) => testsOf(alert, cases));
    assert.equal(testRules([RULES_FILE], tests), '');
    assert.equal(testRules([RULES_FILE], testsOf('LbdHostDrained', LbdHostDrained), '1h'), '');
  });

if (IS_TEST_ALL)
  test('the dashboard does not count what an isolated host sees', { skip: SKIP }, () => {
    const series = {
      ...observer('h1', 2, ['edge3']),
      ...gossiping('h1', '0x9'),
      ...observer('h3', 1, ['edge1', 'edge2']),
      ...gossiping('h3', '5x9'),
      'lbd_segment_isolated@h3{segment="192.0.2.0/24"}': '1x9',
    };
    const shows = (title: string, value: number) => {
      const { text } = PANEL_QUERIES.find(({ where }) => where === title) ?? assert.fail(title);
      return { expr: text, eval_time: '1m', exp_samples: [{ labels: '{}', value }] };
    };
    const promql_expr_test = [shows('Dead hosts', 1), shows('VIPs not answering', 0)];
    const run = {
      name: 'isolated',
      interval: '1m',
      input_series: inputSeries(series, 'a'),
      promql_expr_test,
    };
    assert.equal(testRules([], [run]), '');
  });

if (IS_TEST_ALL)
  test('an alert keeps the label of its cluster, and names only the hosts there', { skip: SKIP }, () => {
    const alert = 'LbdUdpBlocked';
    const firing = (cluster: string, hosts: string) => {
      const { exp_labels, exp_annotations } = expected(alert, {
        ...CASES[alert].firing,
        labels: { cluster },
      });
      return { exp_labels, exp_annotations: { ...exp_annotations, hosts } };
    };
    const test: RuleTest = {
      name: 'two clusters',
      interval: '1m',
      input_series: [
        ...inputSeries({ 'lbd_members_udp_lost@h1': '1x9', 'lbd_members_udp_lost@h2': '1x9' }, 'a'),
        ...inputSeries({ 'lbd_members_udp_lost@h1': '0x9', 'lbd_members_udp_lost@h7': '2x9' }, 'b'),
      ],
      alert_rule_test: [
        { eval_time: '6m', alertname: alert, exp_alerts: [firing('a', 'h1, h2'), firing('b', 'h7')] },
      ],
    };
    assert.equal(testRules([RULES_FILE], [test]), '');
  });

test('LbdError leaves out each error that an alert links to, and nothing but errors', () => {
  const { expr = '' } = RULES.find(({ alert }) => alert === 'LbdError') ?? {};
  const omitted = new Set(/code!~"(.*)"/.exec(expr)?.[1]?.split('|'));
  const isError = (code = '') => kindOf(code)?.severity === 'error';
  const linked = RULES.map(({ annotations }) => annotations['help']?.split('#')[1]).filter(isError);
  assert.deepEqual(new Set(linked).difference(omitted), new Set());
  assert.ok(omitted.values().every(isError));
});

test('every alert names a command of lbctl and a heading of docs/reference/problems.md', () => {
  const page = problemsPage();
  const commands = programs().lbctl.pages.map(({ path }) => `lbctl ${path.join(' ')}`);
  for (const { alert, annotations } of RULES) {
    const { command = '' } = annotations;
    const help = annotations['help']?.replace('{{ $labels.code }}', 'nic-down') ?? '';
    assert.ok(commands.includes(command.replace(/ [A-Z]+$/, '')), `${alert}: lbctl has no ${command}`);
    const [, heading] = /^\/usr\/share\/doc\/lbd\/reference\/problems\.md#([\w-]+)$/.exec(help) ?? [];
    assert.ok(page.includes(`\n### ${heading}\n`), `${alert}: there is no heading ${help}`);
  }
});
