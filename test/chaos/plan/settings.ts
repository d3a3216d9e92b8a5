/**
 * The settings that a plan can change, with the values that are drawn. A repeated value is drawn more often, and an empty one removes
 * the setting. Parsing and drawing follow from these tables.
 */

export type Setting = {
  readonly values: readonly string[];
  /** Further values that a written plan may have. */
  readonly accepts?: RegExp;
  /** The last release lacks it or treats it differently, so it is not drawn while a host runs that release. */
  readonly isNew?: true;
};
export type SettingTable = Readonly<Record<string, Setting>>;
export type Settings<Table = SettingTable> = { readonly [Key in keyof Table]?: string };

const oneOf = (...values: string[]): Setting => ({ values });
const SWITCH = oneOf('true', '');
const RARE_SWITCH = oneOf('true', '', '', '');
const POD = 'h[1-4](:unready|:terminating)?';

/** Fixed for a whole run. */
export const CLUSTER_SETTINGS = {
  /** The host that starts with the last release. */
  released: { values: ['h1', '', '', ''], accepts: /^h[1-4]$/ },
  /** The shared tables are in the ConfigMap instead of the hosts' files. */
  configMap: oneOf('true', '', ''),
} satisfies SettingTable;

/** lab/kubernetes.ts applies these. */
export const SERVICE_SETTINGS = {
  /** Drawn separately, because the values depend on the hosts. */
  pods: { values: [''], accepts: new RegExp(`^${POD}(,${POD})*$`) },
  policy: oneOf('Local', ''),
  ports: { values: ['80', '80,443', '33000,47000,60000', '', ''], accepts: /^\d{1,5}(,\d{1,5})*$/ },
  protocols: oneOf('UDP', 'TCP,UDP', '', ''),
  dual: SWITCH,
  /** plan/draw.ts reserves `d` for the Services that share an active-active VIP. */
  key: { ...oneOf('a', 'b', 'c', '', '', ''), accepts: /^d$/ },
  ip: oneOf('10.77.0.201', '10.77.0.205', '192.0.2.130', '203.0.113.3', ...Array(16).fill('')),
  pool: oneOf('lan', 'routed', 'dmz', ''),
  type: oneOf('ClusterIP', 'NodePort', ...Array(16).fill('')),
  ranges: oneOf('client', 'hosts', 'client,hosts', '', '', '', ''),
  spread: oneOf('true', 'true', 'false', '', ''),
  egress: oneOf('true', '', ''),
  select: oneOf('edge', '', '', ''),
  prefer: oneOf('fast', '', '', ''),
} satisfies SettingTable;

/** lab/kubernetes.ts applies these. `edge` and `fast` are labels. */
export const NODE_SETTINGS = {
  edge: SWITCH,
  fast: SWITCH,
  excluded: RARE_SWITCH,
  cordoned: SWITCH,
  noNetwork: RARE_SWITCH,
  notReady: SWITCH,
} satisfies SettingTable;

/** lab/configuration.ts applies these. */
export const CONFIG_SETTINGS = {
  lanRange: { values: ['low', 'high', ''], accepts: /^wide$/ },
  routedRange: oneOf('high', ''),
  dmzRange: oneOf('high', ''),
  aggregate: SWITCH,
  /** The pool that has a node selector, and the pool that prefers nodes. */
  select: oneOf('lan', 'routed', 'dmz', '', ''),
  prefer: oneOf('lan', 'routed', 'dmz', '', ''),
  /** The hosts that may own an `[[address]]`. */
  address: oneOf('all', 'all', 'h1', 'h1,h2', ''),
  excludeNotReady: RARE_SWITCH,
  spread: SWITCH,
  subnetPrefix: SWITCH,
  sourceRouting: SWITCH,
  noFilter: SWITCH,
  noEgress: RARE_SWITCH,
  noKeep: RARE_SWITCH,
  keepRouted: oneOf('true', '', ''),
  noBgp: RARE_SWITCH,
  community: oneOf('100', '200', ''),
  advertiseLan: SWITCH,
  bfd: SWITCH,
  hold: { values: ['12', ''], accepts: /^\d+$/ },
} satisfies SettingTable;

export type ServiceSettings = Settings<typeof SERVICE_SETTINGS>;
export type NodeSettings = Settings<typeof NODE_SETTINGS>;
export type ConfigSettings = Settings<typeof CONFIG_SETTINGS>;

export function listOf(value: string | undefined): readonly string[] {
  return value ? value.split(',') : [];
}
