/** Finds errors and likely mistakes in `[gossip]` that involve more than one value. */

import type { Ip } from '../lib/ip.ts';
import { addressBeforePort } from '../lib/text/suggest-address.ts';
import { formatFineDuration, parseFineDuration } from './duration.ts';
import { NO_POOLS } from './misreadings.ts';
import { type KeyPath, quote } from './problem.ts';
import { DEFAULT_GOSSIP_PORT, TIMING_KEYS } from './schema/gossip-schema.ts';
import type { ConfigDocument } from './schema/schema.ts';
import { isMistypedIp } from './seed.ts';
import { isTable } from './toml/merge.ts';
import type { GossipConfig } from './types.ts';
import type { Warning } from './warnings/types.ts';

/** The maximum length of a gossip member's name. Hosts without gossip may have longer names. */
export const MAX_MEMBER_NAME_LENGTH = 63;
/** `takeover_floor` must exceed `isolation` by this much, so that an isolated owner removes its VIPs before another host adds them. */
const MIN_RELEASE_MARGIN_MS = 40;
/** Each gossip probe interval must leave this much time for a TCP probe after the UDP probes have timed out. */
const MIN_TCP_PROBE_MS = 50;
/** The minimum tolerance for a late heartbeat. With less, a host would keep testing whether it is isolated. */
const MIN_HEARTBEAT_SLACK_MS = 10;

type GossipDocument = NonNullable<ConfigDocument['gossip']>;
type Problem = { readonly path: KeyPath; readonly message: string };
type TimingKey = keyof typeof TIMING_KEYS;

/** Finds conflicts in the unvalidated `[gossip]` table. The schema checks the types. */
export function gossipProblems(gossip: unknown): readonly Problem[] {
  if (!isTable(gossip)) return [];
  const problems: Problem[] = [];
  if (gossip['insecure'] === true && gossip['key_file'] !== undefined) {
    const message = 'expected either gossip.key_file or insecure = true, got both';
    problems.push({ path: ['gossip', 'insecure'], message });
  }
  const timing = isTable(gossip['timing']) ? gossip['timing'] : {};
  const profile = profileIndex(gossip['profile']);
  problems.push(...timerOrderErrors(timing, profile), ...tooSlowHeartbeat(timing, profile));
  return problems;
}

/** Reports gossip timers that contradict each other. A timer that is not set has the profile's value. */
function timerOrderErrors(timing: Readonly<Record<string, unknown>>, profile: number): readonly Problem[] {
  return TIMER_CONSTRAINTS.flatMap(([shorter, longer, marginMs, reason, factor = 1]) => {
    const blamedKey = longer in timing ? longer : shorter;
    if (!(blamedKey in timing)) return [];
    const [shorterMs, longerMs] = [shorter, longer].map((key) => timingMs(timing, profile, key));
    if (shorterMs === undefined || longerMs === undefined || factor * shorterMs + marginMs <= longerMs)
      return [];
    const [bound, other] =
      blamedKey === longer
        ? [
            `at least ${formatFineDuration(factor * shorterMs + marginMs)}`,
            `${shorter} = "${formatFineDuration(shorterMs)}"`,
          ]
        : [
            `at most ${formatFineDuration(Math.floor((longerMs - marginMs) / factor))}`,
            `${longer} = "${formatFineDuration(longerMs)}"`,
          ];
    const message = `expected ${bound} with ${other}, ${reason}, got "${String(timing[blamedKey])}"`;
    return [{ path: ['gossip', 'timing', blamedKey], message }];
  });
}

/** Rejects a `heartbeat` interval that is too long. Hosts would mistake the normal gap between heartbeats for possible isolation. */
function tooSlowHeartbeat(timing: Readonly<Record<string, unknown>>, profile: number): readonly Problem[] {
  const keys = ['heartbeat', 'inquiry', 'isolation'] as const;
  const blamedKey = keys.find((key) => key in timing);
  const [heartbeatMs, inquiryMs, isolationMs] = keys.map((key) => timingMs(timing, profile, key));
  if (
    blamedKey === undefined ||
    heartbeatMs === undefined ||
    inquiryMs === undefined ||
    isolationMs === undefined
  )
    return [];
  if (heartbeatMs + MIN_HEARTBEAT_SLACK_MS + inquiryMs <= isolationMs) return [];
  const values = keys.map((key, index) => {
    return `${key} = "${formatFineDuration([heartbeatMs, inquiryMs, isolationMs][index] ?? 0)}"`;
  });
  const message = `expected heartbeat + inquiry to be at least ${MIN_HEARTBEAT_SLACK_MS}ms less than isolation, so that connected hosts do not keep probing for isolation, got ${values.join(', ')}`;
  return [{ path: ['gossip', 'timing', blamedKey], message }];
}

function timingMs(
  timing: Readonly<Record<string, unknown>>,
  profile: number,
  key: TimingKey,
): number | undefined {
  return key in timing ? msOf(timing[key]) : TIMING_KEYS[key].values[profile];
}

function profileIndex(profile: unknown): number {
  return typeof profile === 'string' ? Math.max(0, ['lan', 'fast', 'wan'].indexOf(profile)) : 0;
}

/** Pairs of gossip timers, as [shorter, longer, gap in ms, reason, factor = 1]. The rule is: factor × shorter + gap ≤ longer. */
const TIMER_CONSTRAINTS: readonly (readonly [TimingKey, TimingKey, number, string, number?])[] = [
  [
    'isolation',
    'takeover_floor',
    MIN_RELEASE_MARGIN_MS,
    'so that an isolated owner releases its VIPs before the standby takes over',
  ],
  ['suspicion_min', 'suspicion_max', 0, 'because the timeout shrinks from suspicion_max to suspicion_min'],
  [
    'probe_timeout',
    'probe_interval',
    MIN_TCP_PROBE_MS,
    'so that indirect and TCP probes finish before the next probe starts',
    2,
  ],
  ['inquiry_every', 'inquiry', 0, 'so that an inquiry sends at least one probe'],
];

export function gossipWarnings(gossip: GossipDocument | undefined): readonly Warning[] {
  if (gossip === undefined) return [];
  const warnings: Warning[] = [];
  if (gossip.insecure) {
    const message = `expected keys, got insecure = true: anyone who can reach port ${gossip.port} can take over every VIP`;
    warnings.push({ path: ['gossip', 'insecure'], message });
  }
  if (gossip.seeds.length === 0 && gossip.discover === 'none') {
    const message =
      'expected seeds with discover = "none", got none: this host joins the cluster only if another host contacts it';
    warnings.push({ path: ['gossip'], message });
  }
  for (const [index, seed] of gossip.seeds.entries()) {
    if (isMistypedIp(seed)) {
      const message = `expected one address or name, got ${quote(seed)}, which lbd looks up as a DNS name; write the address of each host as a separate element`;
      warnings.push({ path: ['gossip', 'seeds', index], message, suspends: NO_POOLS });
    }
    const endpoint = splitSeed(seed, gossip.port);
    if (endpoint === undefined) continue;
    const message = `expected an address or a name, got ${quote(seed)}, an address whose last part looks like a port; for port ${endpoint.port} write "[${endpoint.host}]:${endpoint.port}"`;
    warnings.push({ path: ['gossip', 'seeds', index], message });
  }
  return warnings;
}

/** Splits a seed such as `2001:db8::1:7946` into the IP and port that the user probably meant. */
function splitSeed(seed: string, port: number): { readonly host: Ip; readonly port: number } | undefined {
  const likelyPort = [port, DEFAULT_GOSSIP_PORT].find((each) => addressBeforePort(seed, each) !== undefined);
  const host = likelyPort === undefined ? undefined : addressBeforePort(seed, likelyPort);
  return likelyPort === undefined || host === undefined ? undefined : { host, port: likelyPort };
}

/** Returns the `[gossip.timing]` defaults of a profile (lan, fast or wan), as they would be written in TOML. */
export function profileTiming(profile: GossipConfig['profile']): ReadonlyMap<string, string | number> {
  const index = profileIndex(profile);
  return new Map(
    Object.entries(TIMING_KEYS).map(([key, { unit, values }]) => {
      const value = values[index] ?? 0;
      return [key, unit === 'ms' ? formatFineDuration(value) : value];
    }),
  );
}

function msOf(value: unknown): number | undefined {
  return typeof value === 'string' ? parseFineDuration(value) : undefined;
}
