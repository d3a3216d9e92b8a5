import type { IpRange, Prefix } from '../lib/ip.ts';
import type { toConfig } from './config.ts';

/** The whole configuration of one host, parsed, checked and with every default filled in. `config.ts` makes it. */
export interface Config extends Fixed<ReturnType<typeof toConfig>> {
  /** Ranges that pools had before, and in which VIPs remain (`ipam/former-ranges.ts`). Only the daemon sets this. */
  readonly formerRanges?: readonly PoolSpan[];
}

/** A range, and the name of its pool. */
export type PoolSpan = IpRange & { readonly pool: string };

/** Readonly at every depth. */
type Fixed<Value> = Value extends string | number | boolean | undefined
  ? Value
  : { readonly [Key in keyof Value]: Fixed<Value[Key]> };

export type HostConfig = Config['host'];
export type KubernetesConfig = Config['kubernetes'];
type PoolAsWritten = Config['pools'][number];
export interface PoolConfig extends PoolAsWritten {
  /** The prefix that its host parts have now (`ipam/host-parts.ts`). Never in the configuration. */
  readonly network?: Prefix;
}
export type PoolRules = NonNullable<PoolConfig['rules']>;
/** An address that no Service asks for. */
export type StaticAddressConfig = NonNullable<Config['addresses']>[number];
/** What lbd asks on this host. */
export type CheckConfig = NonNullable<StaticAddressConfig['check']>;
/** A register of addresses outside the cluster. */
export type RegisterConfig = NonNullable<Config['registers']>[number];
export type VirtualConfig = Config['virtual'];
export type GossipConfig = NonNullable<Config['gossip']>;
export type SeedConfig = GossipConfig['seeds'][number];
export type BgpConfig = NonNullable<Config['bgp']>;
export type BgpPeerConfig = BgpConfig['peers'][number];
export type BgpRuleConfig = BgpConfig['rules'][number];
export type MetricsConfig = Config['metrics'];
export type LogConfig = Config['log'];

/** One thing wrong with (error) or doubtful about (warning) a configuration, for `file:line: key: expected …, got …`. */
export type ConfigProblem = {
  readonly severity: 'error' | 'warning';
  readonly file: string;
  /** 1-based; undefined when the problem has no position, such as a missing table. */
  readonly line: number | undefined;
  /** 1-based, in UTF-16 units; only for syntax errors. */
  readonly column?: number;
  /** Dotted path, `pool[0].addresses[1]`; empty for a syntax error. */
  readonly key: string;
  readonly message: string;
};

export type LoadedConfig = {
  readonly config: Config;
  readonly warnings: readonly ConfigProblem[];
  /** Every value and where it was written, in the order of the schema; computed when called. */
  readonly values: () => readonly ConfigValue[];
};

/** One value of a configuration, as `lbctl config show` prints it. */
export type ConfigValue = {
  /** In the merged configuration: `['pool', 2, 'name']`. */
  readonly path: readonly (string | number)[];
  /** As it is written in TOML; undefined for a key that has no default and is not set. */
  readonly value?: string | number | boolean | readonly string[] | undefined;
  /** undefined: the value is a default. */
  readonly origin?: { readonly file: string; readonly line: number | undefined } | undefined;
};

/** `name` is `namespace/name`, `revision` the first digits of the SHA-256 of its text. */
export type ConfigMapRevision = { readonly name: string; readonly revision: string };

/** A configuration with all its values: `GET /v1/config` on the control socket. */
export type ConfigListing = {
  readonly version: 1;
  /** The main file, then the drop-ins in the order in which they apply. */
  readonly files: readonly string[];
  readonly digest: string;
  /** Only with a ConfigMap: the digest without it. */
  readonly filesDigest?: string;
  /** The ConfigMap whose text comes before the files; absent when there is none. */
  readonly configMap?: ConfigMapRevision;
  readonly values: readonly ConfigValue[];
  /** Tables that were changed on disk but need a restart of lbd to apply. */
  readonly waiting: readonly string[];
};
