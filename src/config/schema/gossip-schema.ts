/** The schema of `[gossip]` and `[gossip.timing]` in lbd.toml. */

import * as z from 'zod/mini';
import { parseIp } from '../../lib/ip.ts';
import { DEFAULT_KEY_FILE } from '../defaults.ts';
import { FINE_DURATION_PATTERN, formatFineDuration, parseFineDuration } from '../duration.ts';
import { parseSeed } from '../seed.ts';
import {
  absolutePath,
  checkedText,
  checkText,
  listOf,
  optional,
  prefixProblem,
  text,
  wholeNumber,
  withDefault,
} from './schema-text.ts';

export const DEFAULT_GOSSIP_PORT = 7946;
const MAX_SEEDS = 100;
const MAX_ADDRESSES = 100;
/** `gossip.bind` rejects these wildcard IPs. To listen on all IPs, users leave the list empty. */
const WILDCARD_IPS: readonly string[] = ['0.0.0.0', '::'];
const LABEL_PATTERN = /^[\x21-\x7e]{1,63}$/;

export function gossipKeys() {
  return {
    seeds: withDefault(
      listOf(checkedText(seedProblem), MAX_SEEDS, 'seeds'),
      [],
      'Hosts to contact in order to join the cluster: IP addresses or DNS names, optionally with a port. They need not be up. Seeds let hosts find each other without the API server, and if none of them is a Node.',
    ),
    discover: withDefault(
      z.enum(['none', 'kubernetes']),
      'kubernetes',
      'How hosts find each other: "kubernetes" contacts the seeds and the InternalIP of every Node, "none" only the seeds.',
    ),
    port: withDefault(
      wholeNumber(1, 65_535),
      DEFAULT_GOSSIP_PORT,
      'The UDP and TCP port for gossip, the same on all hosts.',
    ),
    bind: withDefault(
      listOf(checkedText(bindProblem), MAX_ADDRESSES, 'addresses'),
      [],
      'The addresses of this host to listen on, as IP addresses or CIDR prefixes. If empty, all. The host owns no VIPs in a subnet where it does not listen.',
    ),
    label: withDefault(
      text(LABEL_PATTERN, 'expected 1 to 63 ASCII characters, without spaces'),
      'default',
      'The name of the cluster. Hosts with different labels ignore each other.',
    ),
    key_file: withDefault(
      absolutePath(),
      DEFAULT_KEY_FILE,
      'The file with the gossip keys of the cluster, see "lbctl keygen". Keep it secret.',
    ),
    insecure: withDefault(
      z.boolean(),
      false,
      'Run gossip without keys. Anyone who can reach the port can then take over VIPs.',
    ),
    allow: withDefault(
      listOf(checkedText(prefixProblem), MAX_ADDRESSES, 'prefixes'),
      [],
      'Accept gossip packets only from these CIDR prefixes. If empty, from any address.',
    ),
    profile: withDefault(
      z.enum(['lan', 'fast', 'wan']),
      'lan',
      'The timer profile: "lan" for one switched network, "fast" for a lightly loaded one, "wan" for hosts that are tens of milliseconds apart.',
    ),
    weight: withDefault(
      wholeNumber(1, 1_000),
      100,
      "This host's share of the VIPs, relative to the weights of the other hosts.",
    ),
    isolation: withDefault(
      z.enum(['auto', 'release', 'hold']),
      'auto',
      'What an isolated host does with its VIPs: "release" or "hold" them. "auto" releases them if the cluster has three or more hosts, counting dead ones but not those that have left.',
    ),
    reference: optional(
      listOf(ipText(), MAX_ADDRESSES, 'addresses'),
      'Addresses to probe with ARP or NDP when no other host is reachable. A reply shows that this host is not isolated. The network test of active-active and egress IPs can use them too. [] disables these probes. Default: the gateway of each subnet.',
    ),
    drain_on_stop: withDefault(
      z.boolean(),
      true,
      'Hand the VIPs over to other hosts before lbd stops. A restart does not move them. A reload applies this key.',
    ),
    preempt: withDefault(
      z.boolean(),
      false,
      'Run "lbctl rebalance" automatically, for example when a host rejoins.',
    ),
    exclude_labelled_nodes: withDefault(
      z.union([z.boolean(), z.literal('last')], 'expected true, false or "last"'),
      'last',
      'How to treat a Node with the label node.kubernetes.io/exclude-from-external-load-balancers, unless the value of the label is "false". With "last", it owns only VIPs for which no other host is eligible. With true, it owns none. With false, the label is ignored.',
    ),
    exclude_network_unavailable: withDefault(
      z.union([z.boolean(), z.literal('last')], 'expected true, false or "last"'),
      'last',
      'How to treat a Node with the condition NetworkUnavailable. With "last", it ranks last unless its test connections reach pods. With true, it owns no VIPs. With false, the condition only starts a test.',
    ),
    exclude_not_ready: withDefault(
      z.boolean(),
      false,
      'Move VIPs off a host when its Node has been NotReady for 30 s, or has the taint node.kubernetes.io/out-of-service. See docs/high-availability.md.',
    ),
    timing: z
      .prefault(z.strictObject(timingKeys()), {})
      .check(
        z.describe(
          'Overrides for individual timers of the profile. See docs/high-availability.md for their effects.',
        ),
      ),
  };
}

/** One key of [gossip.timing]: its type, limits and description. `ms` values are written as durations. */
type TimingKey = {
  readonly name: string;
  readonly unit: 'ms' | 'count';
  readonly min: number;
  readonly max: number;
  /** The default in each of the profiles lan, fast and wan. They must match `PROFILES` in src/election. */
  readonly values: readonly [number, number, number];
  readonly description: string;
};

const SECOND = 1_000;
const MINUTE = 60 * SECOND;

/** The keys of `[gossip.timing]`, each with its internal name, minimum, maximum, profile defaults and description. */
export const TIMING_KEYS = {
  heartbeat: msKey(
    'heartbeatMs',
    10,
    5 * SECOND,
    [50, 25, 200],
    'The interval between heartbeats to a neighbour',
  ),
  missed_heartbeats: countKey(
    'missedHeartbeats',
    1,
    20,
    [3, 3, 5],
    'The number of consecutive missed heartbeats before lbd probes a neighbour, directly and through other hosts',
  ),
  heartbeat_slack: msKey(
    'heartbeatSlackMs',
    0,
    SECOND,
    [0, 0, 0],
    'Extra time allowed for late heartbeats, to absorb jitter on busy hosts',
  ),
  inquiry: msKey(
    'inquiryMs',
    10,
    10 * SECOND,
    [50, 30, 500],
    'How long lbd probes an unresponsive neighbour before declaring it dead',
  ),
  inquiry_every: msKey(
    'inquiryEveryMs',
    5,
    SECOND,
    [10, 10, 50],
    'The interval between the probes of an unresponsive neighbour',
  ),
  indirect: countKey(
    'indirect',
    0,
    10,
    [3, 3, 3],
    'The number of other members that probe an unresponsive member',
  ),
  takeover_floor: msKey(
    'takeoverFloorMs',
    50,
    MINUTE,
    [220, 120, 1800],
    'The minimum time from the last packet of an owner to the failover of its VIPs',
  ),
  isolation: msKey(
    'isolationMs',
    30,
    MINUTE,
    [150, 75, 1200],
    'A host that receives no packet for this long considers itself isolated',
  ),
  overrun: msKey(
    'overrunMs',
    10,
    10 * SECOND,
    [50, 30, 200],
    'If a timer fires later than this, lbd assumes that the host was paused',
  ),
  probe_interval: msKey(
    'probeIntervalMs',
    50,
    MINUTE,
    [1000, 500, 1000],
    'The interval between routine probes of members',
  ),
  probe_timeout: msKey(
    'probeTimeoutMs',
    10,
    MINUTE,
    [150, 150, 300],
    'How long lbd waits for the reply to a probe before it probes through other members',
  ),
  suspicion_min: msKey(
    'suspicionMinMs',
    100,
    5 * MINUTE,
    [1200, 800, 4000],
    'The time until a suspected member is declared dead if many members confirm the suspicion',
  ),
  suspicion_max: msKey(
    'suspicionMaxMs',
    100,
    10 * MINUTE,
    [6000, 6000, 20000],
    'The time until a suspected member is declared dead if no member confirms the suspicion',
  ),
  gossip_interval: msKey(
    'gossipIntervalMs',
    20,
    10 * SECOND,
    [100, 100, 200],
    'The interval between gossip rounds while updates are pending',
  ),
  gossip_fanout: countKey(
    'gossipFanout',
    1,
    16,
    [4, 4, 4],
    'The number of members that receive updates in each round',
  ),
  retransmit_mult: countKey(
    'retransmitMult',
    1,
    16,
    [4, 4, 4],
    'A member retransmits each update this many times the logarithm of the number of members',
  ),
  push_pull: msKey(
    'pushPullMs',
    SECOND,
    60 * MINUTE,
    [30000, 30000, 30000],
    'The interval between full state exchanges with a random member',
  ),
  dead_retry: msKey(
    'deadRetryMs',
    100,
    MINUTE,
    [1000, 1000, 1000],
    'The interval between attempts to reach a dead member',
  ),
  settle: msKey(
    'settleMs',
    0,
    MINUTE,
    [2000, 2000, 2000],
    'How long lbd waits after startup before it claims VIPs',
  ),
  return_settle: msKey(
    'returnSettleMs',
    0,
    MINUTE,
    [3000, 3000, 3000],
    'How long lbd waits after being isolated before it takes over VIPs of other hosts',
  ),
  hand_over_timeout: msKey(
    'handOverTimeoutMs',
    50,
    MINUTE,
    [500, 500, 500],
    'How long a planned hand-over may take before lbd tries another host',
  ),
  hand_over_overlap: msKey(
    'handOverOverlapMs',
    0,
    50,
    [10, 10, 20],
    'How long the previous owner keeps serving a VIP after the new owner has announced it',
  ),
} as const satisfies Readonly<Record<string, TimingKey>>;

function msKey<Name extends string>(
  name: Name,
  min: number,
  max: number,
  values: TimingKey['values'],
  description: string,
) {
  return { name, unit: 'ms', min, max, values, description } as const;
}

function countKey<Name extends string>(
  name: Name,
  min: number,
  max: number,
  values: TimingKey['values'],
  description: string,
) {
  return { name, unit: 'count', min, max, values, description } as const;
}

type TimingSchemas = {
  readonly [Key in keyof typeof TIMING_KEYS]: z.ZodMiniOptional<
    (typeof TIMING_KEYS)[Key]['unit'] extends 'ms' ? z.ZodMiniString : z.ZodMiniNumber
  >;
};

function timingKeys(): TimingSchemas {
  const schemas = Object.entries<TimingKey>(TIMING_KEYS).map(([key, timingKey]) => {
    const value =
      timingKey.unit === 'ms' ? fineDuration(timingKey) : wholeNumber(timingKey.min, timingKey.max);
    return [
      key,
      z
        .optional<z.ZodMiniType>(value)
        .check(z.describe(`${timingKey.description}. Default: ${valuesText(timingKey)}.`)),
    ];
  });
  return Object.fromEntries(schemas) as TimingSchemas;
}

function valuesText({ unit, values }: TimingKey): string {
  const [lan, fast, wan] = values.map((value) => (unit === 'ms' ? formatFineDuration(value) : String(value)));
  return lan === fast && lan === wan ? `${lan}` : `${lan} in lan, ${fast} in fast, ${wan} in wan`;
}

function fineDuration({ min, max }: TimingKey) {
  return z.string().check(
    z.regex(FINE_DURATION_PATTERN, {
      error: 'expected a duration such as "50ms", "1.5s" or "1m"',
      abort: true,
    }),
    checkText((value) => {
      const durationMs = parseFineDuration(value);
      if (durationMs !== undefined && durationMs >= min && durationMs <= max) return undefined;
      return `expected ${formatFineDuration(min)} to ${formatFineDuration(max)}`;
    }),
  );
}

function ipText() {
  return checkedText((value) =>
    parseIp(value) === undefined ? 'expected an address such as 10.0.0.11' : undefined,
  );
}

function bindProblem(value: string): string | undefined {
  if (value.includes('/')) return prefixProblem(value);
  return parseIp(value) === undefined || WILDCARD_IPS.includes(value)
    ? 'expected an address such as 10.0.0.11 or a prefix such as 10.0.0.0/24'
    : undefined;
}

function seedProblem(value: string): string | undefined {
  const seed = parseSeed(value, DEFAULT_GOSSIP_PORT);
  return seed === undefined
    ? 'expected the address or DNS name of one host, with or without a port, as in "10.0.0.11", "lbd.example.com:7946" or "[2001:db8::11]:7946"'
    : undefined;
}
