/** Words that a reader would have to translate, and the field's term for each. */
export type Avoided = readonly (readonly [RegExp, string])[];

/** In all text: the manual, messages, comments and test names. */
export const IN_TEXT: Avoided = [
  [/\bheirs?\b/, 'standby'],
  [/\btake-?overs?\b/, 'failover'],
  [/\bvirtual address(es)?\b/, 'routed VIP'],
  [/(?<![-\w])local address(es)?\b/, 'layer 2 VIP'],
  [/\b(tells?|told) (of |to )?(the |a |no )?routers?\b|\brouters? (is|are|was|were) told\b/, 'advertise'],
  [/\bask(s|ed|ing)? the wire\b/, 'send an ARP or NDP probe'],
  [/\bcut off\b/, 'isolated'],
  [/\b(stands?|stood) still\b/, 'paused'],
  [/\bprocessors?\b/, 'CPU'],
  [/\bnetwork plugins?\b/, 'CNI'],
  [/\bname servers?\b/, 'DNS server'],
  [/\bis no node\b/, 'is not a node'],
  [/\bis away\b/, 'is unreachable'],
  [/\bshares? (\w+ ){0,2}out\b/, 'active-active'],
  [/\bmend(s|ed)?\b/, 'fix'],
];

/** In comments, test names and identifiers. */
const IN_SOURCE: Avoided = [
  [/\bobstacles?\b/, 'ineligibility, or error'],
  [/\breluctan(ce|t)\b/, 'priority tier'],
  [/\bhesitat\w+/, 'hold reason'],
  [/\bdoubt\w*/, 'unconfirmed'],
  [/\bhomeless\b/, 'unplaced'],
  [/\bpredecessors?\b/, 'previous owner'],
  [/\brivals?\b/, 'conflicting host'],
  [/\b(stranger|bystander)s?\b/, 'unmanaged Service, or unknown host'],
  [/\btrials?\b/, 'connectivity test'],
  [/\bdeaf\b/, 'isolated'],
  [/\bnews\b/, 'update'],
  [/\bpaced?\b/, 'rate limit, or backoff'],
  [/\btold\b/, 'reported, or advertised'],
  [/\byoungest\b/, 'newest'],
  [/(?<!nftables |netfilter )\bverdicts?\b/, 'failure report, availability or result'],
];

export const IN_COMMENTS: Avoided = [
  ...IN_TEXT,
  ...IN_SOURCE,
  [/\b(the|a|no|its|each|of) registers?\b/, 'external IPAM'],
  [/\blets? go\b/, 'release'],
  [/\b(no|some|any)body\b/, 'the noun, such as "another host"'],
];

/** Matched against an identifier's words, in lower case and with spaces between them. */
export const IN_IDENTIFIERS: Avoided = [
  ...IN_TEXT,
  ...IN_SOURCE,
  [/\bregisters?\b/, 'external IPAM'],
  [/\bfacts\b/, 'state, or inputs'],
  [/\b(standings?|gifts?|holdings)\b/, 'what it is: health, claim, assignment'],
];

/** Matched against the name of a constant. */
export const IN_CONSTANTS: Avoided = [[/^(MOST|LONGEST|LARGEST)_|_(MAX|LIMIT)(_MS|_S)?$/, 'MAX_*']];

/** Names that others define: the kernel, libc, Node.js, and nftables with its registers and verdicts. */
const FOREIGN_NAME = /^(NFTA?_\w+|(RAND|INT32|PATH|UNIX_PATH)_MAX|HOP_LIMIT|localAddress)$/;
const NFTABLES_NAME = /^(verdicts?|register|\w+Register)$/;
const NFTABLES_FILE = /^src\/iface\/netfilter\/|-table\.ts$|\/(detour-rules|test-packet)\.ts$/;

/** The files that write or read JSON output, log fields and problem codes. */
const OUTPUT =
  /^src\/(cli\/|daemon\/(types\.ts|status\/|messages\/|run\/host-documents)|daemon\/features\/.*status\.ts)/;

/** Released fields, each with the files outside `OUTPUT` that may name it. */
const RELEASED_NAMES: ReadonlyMap<string, RegExp | undefined> = new Map([
  ['heir', undefined],
  ['homeless', /gossip-controller/],
  ['homelessCount', /gossip-controller/],
  ['obstacle', /iface\/routed\//],
  ['doubt', /^src\/kube\/|dead-nodes\.ts/],
  ['predecessor', /report-log/],
  ['register', /external-ipam-(sync|controller)/],
  // In bgp.json.
  ['told', /^src\/bgp\//],
  // The configuration key, and its name in the hashed settings.
  ['takeover_floor', /^src\/config\//],
  ['takeoverFloorMs', /^src\/election\//],
]);

/** Whether the file has to use this identifier, although it has an avoided word. */
export function isFixedName(name: string, path: string): boolean {
  if (FOREIGN_NAME.test(name) || (NFTABLES_NAME.test(name) && NFTABLES_FILE.test(path))) return true;
  return RELEASED_NAMES.has(name) && (OUTPUT.test(path) || RELEASED_NAMES.get(name)?.test(path) === true);
}
