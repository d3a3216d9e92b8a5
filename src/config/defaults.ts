/** Default paths and values. They are kept apart from the schema, so that commands can use them without loading it. */
export const DEFAULT_CONFIG_FILE = '/etc/lbd.toml';
export const DEFAULT_SOCKET = '/run/lbd/lbd.sock';
export const DEFAULT_KUBECONFIG = '/etc/lbd/kubeconfig';
export const DEFAULT_KEY_FILE = '/etc/lbd/gossip.keys';
/** The chart's installer copies entries of Secrets to this directory. The names of BGP passwords begin with the prefix. */
export const SECRET_COPIES_DIRECTORY = '/etc/lbd/from-secrets';
export const PASSWORD_COPY_PREFIX = 'password-';
/** The TCP port on which `lbctl invite` listens: the gossip port plus one. */
export const DEFAULT_INVITE_PORT = 7947;
export const DEFAULT_POOL = 'default';

export const DEFAULT_CHECK_TIMEOUT = '5s';

/** The keyword in a pool's `addresses` that selects the host's own IPs. */
export const HOST_KEYWORD = 'host';

/** The `ipam` value that makes a pool lease its VIPs from a DHCP server. An `[[ipam]]` table with this name takes precedence. */
export const DHCP = 'dhcp';
/** The default limit on a pool's DHCP leases. It is low because a home router has few addresses, and other clients need some. */
export const DEFAULT_MAX_LEASES = 16;

/** The most VIP networks of all pools together. A host's gossip metadata has no room for more. */
export const MAX_VIP_NETWORKS = 24;

/** Defaults for the routes that lbd adds for routed VIPs: the main table, and lbd's protocol number. */
export const DEFAULT_ROUTES = { table: 254, protocol: 108 };
