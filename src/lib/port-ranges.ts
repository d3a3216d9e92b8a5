/** Kubernetes' default for --service-node-port-range. */
export const NODE_PORTS = { first: 30_000, last: 32_767 };

/** The size and alignment of the block of source ports that each host gets for SNAT to an egress IP. */
export const PORTS_PER_BLOCK = 1_024;
