/** A Kubernetes API object, as `kubectl get -o yaml` prints it. */
export type Resource = {
  /** The API group and kind, as in `metallb.io/IPAddressPool`; only the kind for the core group. */
  readonly type: string;
  readonly name: string;
  /** Empty for cluster-scoped objects. */
  readonly namespace: string;
  readonly labels: Labels;
  readonly annotations: Labels;
  readonly body: unknown;
};

export type Labels = Readonly<Record<string, string>>;

/** An imported configuration: the TOML tables of lbd.toml, with their key names. An undefined key is omitted, so its default applies. */
export type Tables = {
  readonly local?: { readonly interfaces: readonly string[] } | undefined;
  readonly virtual?: { readonly interface: string } | undefined;
  readonly pool: readonly PoolTable[];
  readonly bgp?: BgpTable | undefined;
  readonly host?: HostTables | undefined;
  readonly placement?: Placement | undefined;
};

/** Tables that a ConfigMap cannot have, and that each host's own file has already. Only Helm values contain them. */
export type HostTables = {
  readonly kubernetes?: {
    readonly compat?: readonly string[];
    readonly load_balancer_class?: string | undefined;
  };
  readonly gossip?: {
    readonly port?: number | undefined;
    readonly exclude_labelled_nodes?: false | undefined;
  };
};

/** The chart's values that select nodes. They have the format of a pod spec. */
export type Placement = {
  readonly nodeSelector?: Labels;
  readonly affinity?: unknown;
  readonly tolerations?: readonly unknown[];
};

export type PoolTable = {
  /** The source resource, printed as a comment above the table. */
  readonly origin: string;
  readonly name: string;
  readonly addresses: readonly string[];
  readonly exclude?: readonly string[] | undefined;
  readonly avoid_buggy_ips?: true | undefined;
  readonly auto_assign?: false | undefined;
  readonly namespaces?: readonly string[] | undefined;
  readonly namespace_selector?: string | readonly string[] | undefined;
  readonly service_selector?: string | readonly string[] | undefined;
  readonly confine?: true | undefined;
  readonly share?: 'namespace' | undefined;
  readonly multi?: true | undefined;
  readonly order?: 'balanced' | undefined;
  readonly layer2?: true | undefined;
  readonly interfaces?: readonly string[] | undefined;
  /** Replacements for `interfaces`, keyed by the Node's name. */
  readonly node_interfaces?: Readonly<Record<string, readonly string[]>> | undefined;
  readonly node_selector?: string | readonly string[] | undefined;
  readonly prefer_nodes?: readonly string[] | undefined;
  readonly aggregate?: Aggregate | undefined;
  /** Reserved IPs, keyed by the Service's `namespace/name`. */
  readonly reserve?: Readonly<Record<string, readonly string[]>> | undefined;
};

export type Aggregate = { readonly v4?: number | undefined; readonly v6?: number | undefined };

export type BgpTable = {
  readonly asn: number;
  readonly peer: readonly PeerTable[];
  readonly advertise: readonly AdvertiseTable[];
};

/** The keys that restrict a BGP peer or rule to certain nodes. */
export type NodeKeys = {
  readonly hosts?: readonly string[] | undefined;
  readonly node_selector?: string | readonly string[] | undefined;
};

export type PeerTable = NodeKeys & {
  readonly origin: string;
  readonly name?: string | undefined;
  readonly address?: string | undefined;
  readonly interface?: string | undefined;
  readonly gateway?: 'v4' | 'v6' | undefined;
  readonly port?: number | undefined;
  readonly asn?: number | undefined;
  readonly local_asn?: number | undefined;
  readonly source?: string | undefined;
  readonly password_file?: string | undefined;
  /** Replaces `password_file` in Helm values. */
  readonly password_secret?: {
    readonly namespace: string;
    readonly name: string;
    readonly key?: string | undefined;
  };
  readonly hold_time?: string | undefined;
  readonly bfd?: string | undefined;
};

export type AdvertiseTable = NodeKeys & {
  readonly origin: string;
  readonly pools?: readonly string[] | undefined;
  readonly peers?: readonly string[] | undefined;
  readonly family?: 'v4' | 'v6' | undefined;
  readonly service_selector?: string | readonly string[] | undefined;
  readonly communities?: readonly string[] | undefined;
  readonly local_pref?: number | undefined;
  readonly prepend?: number | undefined;
  readonly withhold?: true | undefined;
};
