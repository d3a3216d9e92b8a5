/** An object of the Kubernetes API, as `kubectl get -o yaml` prints it. */
export type Resource = {
  /** The API group and the kind, as in `metallb.io/IPAddressPool`. Without a group, the kind: `ConfigMap`. */
  readonly type: string;
  readonly name: string;
  /** Empty for objects of the whole cluster. */
  readonly namespace: string;
  readonly labels: Labels;
  readonly annotations: Labels;
  /** The whole object. */
  readonly body: unknown;
};

export type Labels = Readonly<Record<string, string>>;

/** Tables of lbd.toml, with its names of keys. A key that is undefined is not written, so that its default applies. */
export type Tables = {
  readonly local?: { readonly interfaces: readonly string[] } | undefined;
  readonly virtual?: { readonly interface: string } | undefined;
  readonly pool: readonly PoolTable[];
  readonly bgp?: BgpTable | undefined;
};

export type PoolTable = {
  /** What the pool was, for a comment. */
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
  readonly interfaces?: readonly string[] | undefined;
  readonly node_selector?: string | readonly string[] | undefined;
  readonly prefer_nodes?: readonly string[] | undefined;
  readonly aggregate?: Aggregate | undefined;
  /** Addresses by Service, as `namespace/name`. */
  readonly reserve?: Readonly<Record<string, readonly string[]>> | undefined;
};

export type Aggregate = { readonly v4?: number | undefined; readonly v6?: number | undefined };

export type BgpTable = {
  readonly asn: number;
  readonly peer: readonly PeerTable[];
  readonly advertise: readonly AdvertiseTable[];
};

/** The nodes of a peer or a rule. */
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
  readonly withhold?: true | undefined;
};
