import type { IpRange, Prefix } from '../lib/ip.ts';
import type { toConfig } from './config.ts';

/** One host's complete configuration, validated and with defaults filled in. `toConfig()` builds it. */
export interface Config extends DeepReadonly<ReturnType<typeof toConfig>> {
  /** Ranges that were removed from a pool but still contain VIPs (`ipam/former-ranges.ts`). Only the daemon sets this. */
  readonly formerRanges?: readonly NamedRange[];
  /** The pools that a misreading may have been meant to restrict, by name (`misreadings.ts`). Absent if there are none. */
  readonly suspendedPools?: readonly string[];
}

export type NamedRange = IpRange & { readonly pool: string };

type DeepReadonly<Value> = Value extends string | number | boolean | undefined
  ? Value
  : { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> };

export type HostConfig = Config['host'];
export type KubernetesConfig = Config['kubernetes'];
type ConfiguredPool = Config['pools'][number];
export interface PoolConfig extends ConfiguredPool {
  /** The network's current IPv6 prefix, for a range like `::1:0/112` that omits it. Set at run time by `ipam/host-parts.ts`. */
  readonly network?: Prefix;
}
export type PoolRules = NonNullable<PoolConfig['rules']>;
/** An `[[address]]` table: a static VIP that belongs to no Service, such as a control plane VIP. */
export type StaticAddressConfig = NonNullable<Config['addresses']>[number];
/** The health check of a static VIP, which each host runs against itself. */
export type CheckConfig = NonNullable<StaticAddressConfig['check']>;
/** An `[[ipam]]` table: an external IPAM such as NetBox. */
export type ExternalIpamConfig = NonNullable<Config['externalIpams']>[number];
export type RoutedConfig = Config['virtual'];
export type GossipConfig = NonNullable<Config['gossip']>;
export type SeedConfig = GossipConfig['seeds'][number];
export type BgpConfig = NonNullable<Config['bgp']>;
export type BgpPeerConfig = BgpConfig['peers'][number];
export type BgpRuleConfig = BgpConfig['rules'][number];
export type MetricsConfig = Config['metrics'];
export type LogConfig = Config['log'];

/** A configuration error or warning, printed as `file:line: key: expected …, got …`. */
export type ConfigProblem = {
  readonly severity: 'error' | 'warning';
  readonly file: string;
  /** The 1-based line in the file; undefined when the problem has no position, such as a missing table. */
  readonly line: number | undefined;
  /** The 1-based column, in UTF-16 units. Set only for syntax errors. */
  readonly column?: number;
  /** The key with the problem, such as `pool[0].addresses[1]`; empty for a syntax error. */
  readonly key: string;
  readonly message: string;
  /** The parts of `message` that show the rejected value. If absent, any quoted text may. */
  readonly rejected?: readonly string[];
  /** Set for a misreading (`misreadings.ts`): the names or patterns of the pools that the text may have been meant to restrict. */
  readonly suspends?: readonly string[];
};

export type LoadedConfig = {
  readonly config: Config;
  /** The problems that lbd can start with: warnings, and misreadings, which have the severity `error`. */
  readonly warnings: readonly ConfigProblem[];
  /** Lists every value with its source file and line, in schema order. Computed on demand. */
  readonly values: () => readonly ConfigValue[];
};

/** One value of a configuration, as `lbctl config show` prints it. */
export type ConfigValue = {
  /** The key's path in the merged configuration, such as `['pool', 2, 'name']`. */
  readonly path: readonly (string | number)[];
  /** The value in TOML notation; undefined for an unset key without a default. */
  readonly value?: string | number | boolean | readonly string[] | undefined;
  /** The file and line that set the value; undefined for a default. */
  readonly origin?: { readonly file: string; readonly line: number | undefined } | undefined;
};

/** Identifies a ConfigMap version: its `namespace/name`, and the first digits of the SHA-256 of its text. */
export type ConfigMapRevision = { readonly name: string; readonly revision: string };

/** The response to `GET /v1/config` on the control socket. */
export type ConfigListing = {
  readonly version: 1;
  /** The main file, then the drop-ins in the order in which they apply. */
  readonly files: readonly string[];
  readonly digest: string;
  /** The digest of the configuration files alone, without the ConfigMap. Set only when a ConfigMap is in use. */
  readonly filesDigest?: string;
  /** The ConfigMap with shared settings that the files override, if one is in use. */
  readonly configMap?: ConfigMapRevision;
  readonly values: readonly ConfigValue[];
  /** Tables that changed on disk and take effect only after a restart. */
  readonly waiting: readonly string[];
};
