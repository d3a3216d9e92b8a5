/** What cilium-agent says about its datapath on this node. Plain JSON, because the helper sends it to the daemon. */
export type AgentSettings = {
  readonly replacesKubeProxy: boolean;
  /** The names of the NICs on which Cilium serves Services. */
  readonly devices: readonly string[];
  /** `loadBalancer.acceleration`: Cilium translates packets in XDP, before any tc program sees them. */
  readonly usesXdp: boolean;
  /** TCP Services use DSR by default, as in the modes `dsr` and `hybrid`. */
  readonly usesDsr: boolean;
  readonly usesMaglev: boolean;
  /** A Service can choose its mode with `service.cilium.io/forwarding-mode`. */
  readonly allowsModeAnnotation: boolean;
  /** A Service can choose its algorithm with `service.cilium.io/lb-algorithm`. */
  readonly allowsAlgorithmAnnotation: boolean;
  /** Packets from local pods leave the node without passing netfilter. */
  readonly usesBpfHostRouting: boolean;
  readonly hasHostFirewall: boolean;
  /** `installNoConntrackIptablesRules`: netfilter's conntrack ignores the packets of pods. */
  readonly skipsConntrack: boolean;
  /** The Services that Cilium hands to Envoy, as `namespace/name`. `unknown` if it may do so, but did not list them. */
  readonly envoyServices: readonly string[] | 'unknown';
};
