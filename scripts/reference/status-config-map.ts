import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';

const SOURCE = new URL('../../src/daemon/status/cluster/types.ts', import.meta.url);

/** The types of `SOURCE` that each section describes, by its heading. */
const SECTIONS: Readonly<Record<string, readonly string[]>> = {
  'Top level': ['ClusterStatus', 'ClusterState'],
  Hosts: ['ClusterHost'],
  Problems: ['ClusterProblem'],
  'Rejected configurations': ['RejectedConfig'],
  Pools: ['ClusterPool'],
  'BGP sessions': ['ClusterBgpSession'],
  'Pending Services': ['PendingService'],
  VIPs: ['ClusterVip'],
};

/** The formatter puts each field of a type on its own line, with an indent of two. */
const TYPE = /^export type (\w+) = .*\{\n([\s\S]*?)^\};$/gm;
const FIELD = /^(?: {2}\/\*\*([\s\S]*?)\*\/\n)? {2}readonly (\w+)\??:/gm;

const INTRODUCTION = `# Status ConfigMap

The allocator publishes the cluster's state in the ConfigMap \`lbd-status\`, in the namespace of its Lease (\`kube-system\` by default).
[\`kubectl lbd\`](../maintenance.md#operate-with-kubectl) reads it. The entry \`status\` is a summary for people, and \`status.json\` is the complete document for tools.

## Read the summary

\`\`\`sh
kubectl -n kube-system get configmap lbd-status -o jsonpath='{.data.status}'
\`\`\`

The text shows up to 20 rows of each section, beginning with those that need attention. Its layout may change in any version.

\`\`\`text
Updated at 2027-01-05T09:30:00Z by node1, the allocator. Stale after 2027-01-05T09:33:00Z.

warning: node3 is dead

HOST   STATE  HEALTH   VERSION  SHARED CONFIG  CONFIGMAP
node3  dead   unknown  0.9.0    5e1f0c7a       -
node1  alive  ok       0.9.0    5e1f0c7a       -
node2  alive  ok       0.9.0    5e1f0c7a       -

Nodes without lbd: node4

POOL     FAMILY  USED  FREE
default  v4      1     20

BGP PEER  HOST   STATE        ROUTES  REASON
tor       node1  established  0

VIP         SERVICE      STATE      OWNER  STANDBY  REASON
10.0.0.200  default/web  announced  node2  node1
\`\`\`

## The JSON document

\`\`\`json
{
  "version": 1,
  "updatedAt": "2027-01-05T09:30:00Z",
  "staleAt": "2027-01-05T09:33:00Z",
  "allocator": "node1",
  "kubernetes": { "compat": [] },
  "problems": [],
  "hosts": [
    { "name": "node1", "node": "node1", "state": "alive", "version": "0.9.0", "configDigest": "5e1f0c7a92d4b803", "health": "ok", "problems": [] },
    { "name": "node2", "node": "node2", "state": "alive", "version": "0.9.0", "configDigest": "5e1f0c7a92d4b803", "health": "ok", "problems": [] },
    {
      "name": "node3", "node": "node3", "state": "dead", "version": "0.9.0", "configDigest": "5e1f0c7a92d4b803", "health": "unknown",
      "problems": [{ "severity": "warning", "code": "member-dead", "text": "node3 is dead", "subjects": { "host": "node3" } }]
    }
  ],
  "nodesWithoutLbd": ["node4"],
  "rejectedConfigs": [],
  "pools": [
    { "name": "default", "addresses": ["10.0.0.200-10.0.0.220"], "families": [{ "family": "v4", "size": "21", "used": 1, "free": "20" }] }
  ],
  "bgpSessions": [{ "host": "node1", "peer": "tor", "address": "10.0.0.1", "asn": 64513, "state": "established", "routes": 0 }],
  "pending": [],
  "vips": [
    { "ip": "10.0.0.200", "services": ["default/web"], "mode": "layer2", "state": "announced", "owner": "node2", "standby": "node1" }
  ]
}
\`\`\`

Later releases may add fields and values. A field that does not apply, or whose value lbd does not know, is absent.
`;

const USAGE = `## On a workstation

With \`--json\`, each command of \`kubectl lbd\` prints \`version\`, \`omitted\`, the fields in this table, and \`view\`. That has \`context\`,
\`allocator\`, \`updatedAt\`, \`staleAt\`, \`isTruncated\`, the \`namespace\` if one is selected, and \`ageMs\` and \`isStale\` by the API server's clock.
If the Lease is not in \`kube-system\`, add \`--lease-namespace\`. \`make bench ONLY=workstation\` times \`status\`.

| Command | Fields | Permissions besides \`get\` on \`lbd-status\` |
|---|---|---|
| \`status\` | All | |
| \`members\` | \`hosts\`, \`nodesWithoutLbd\` | |
| \`addresses\` | \`vips\` | |
| \`pools\` | \`pools\`. With a name, also its \`vips\` | |
| \`bgp\` | \`bgpSessions\` | |
| \`explain\` | \`vips\`, \`pending\`, and \`services\` with \`name\`, \`addresses\` and \`conditions\` | \`get\` on the Service |
| \`check --services\` | No JSON | \`list\` on Services and Nodes, and on Namespaces if a pool selects them |

## Query the status

Without the plugin, define a helper:

\`\`\`sh
lbd_status() { kubectl -n kube-system get configmap lbd-status -o jsonpath='{.data.status\\.json}' | jq -c "$1"; }
\`\`\`

\`\`\`sh
# Is the document stale?
lbd_status '.staleAt < (now | todate)'
# Is lbd healthy? Prints nothing if so.
lbd_status '(.hosts[] | select(.health != "ok" and .state != "left" and .state != "unknown")), .problems[]'
# Which versions run?
lbd_status '.hosts[] | {name, version, configDigest}'
# Which Nodes have no lbd?
lbd_status '.nodesWithoutLbd'
# How full is each pool?
lbd_status '.pools[] | {name, families}'
# Who owns a VIP, and who is standby?
lbd_status '.vips[] | select(any(.services[]; . == "default/web"))'
# Are the BGP sessions up?
lbd_status '.bgpSessions[] | {host, peer, state, routes}'
# Was my configuration rejected?
lbd_status '.rejectedConfigs[]'
\`\`\`

This shows what a [labelled node](../maintenance.md#drain-with-the-label) still serves:

\`\`\`sh
lbd_status '(.hosts[] | select(.node == "node1")) as $host | {health: $host.health, omitted,
  vips: [.vips[] | select(.owner == $host.name).ip], routes: ([.bgpSessions[] | select(.host == $host.name).routes] | max)}'
\`\`\`

**The health query misses some hosts, so also check \`nodesWithoutLbd\`.** That list includes hosts on which lbd was stopped, hosts that have
been dead for over a day, and hosts whose gossip port is closed. Without \`[gossip]\`, only the allocator reports its health.

## Updates

The allocator writes within a few seconds of a change, and otherwise once a minute. While changes go on, it can take up to 45 s for
the largest document. Each write replaces manual edits. A problem that begins without any event, such as an expiring certificate,
can take a minute to appear, or five with 10,000 Services.

The document is stale if \`staleAt\` has passed. Then no host is the allocator, or its writes fail. The allocator logs the cause.

## Limits

- Both entries together have at most 900 KiB, enough for about 6,000 VIPs. Beyond that, lbd leaves out healthy VIPs first and hosts last.
- A host reports up to 64 problems and 64 BGP sessions, in at most 32 KiB. Messages have up to 500 characters.
- Every node may write the ConfigMap, so tools must not trust it. \`kubectl lbd\` validates it, and omits a \`remedy\` that is not one of
  its own commands.
- If the number of layer 2 VIPs times the number of hosts exceeds 200,000, some VIPs have no \`standby\`. \`lbctl explain\` shows it.
- Text that looks like a password, token or key is replaced with \`(removed)\`. So are URL queries, and the rejected value in an error
  about a host's files, which \`lbctl check\` on that host shows.
`;

type Field = { readonly name: string; readonly comment: string | undefined };

/** docs/reference/status-config-map.md */
export function statusConfigMapPage(): string {
  const types = fieldsByType(readFileSync(SOURCE, 'utf8'));
  assert.deepEqual(
    new Set(types.keys()),
    new Set(Object.values(SECTIONS).flat()),
    'expected a section for each type of the status document',
  );
  const sections = Object.entries(SECTIONS).map(([heading, names]) =>
    section(
      heading,
      names.flatMap((name) => types.get(name) ?? []),
    ),
  );
  return [INTRODUCTION, ...sections, USAGE].join('\n');
}

/** The object types that have named fields. */
function fieldsByType(source: string): ReadonlyMap<string, readonly Field[]> {
  const types = source.matchAll(TYPE).map(([, type = '', body = '']) => {
    const fields = Array.from(body.matchAll(FIELD), ([, comment, name = '']) => ({
      name,
      comment: comment?.replaceAll(/\n +\*?/g, '').trim(),
    }));
    return [type, fields] as const;
  });
  return new Map(types.filter(([, fields]) => fields.length > 0));
}

/** A field without a comment needs no explanation, so it gets no row. */
function section(heading: string, fields: readonly Field[]): string {
  const plain = fields.filter(({ comment }) => comment === undefined).map(({ name }) => `\`${name}\``);
  const rows = fields.flatMap(({ name, comment }) => (comment ? [`| \`${name}\` | ${comment} |`] : []));
  const lead = `The object has ${new Intl.ListFormat('en').format([...plain, 'these fields'])}:`;
  return [`### ${heading}`, '', lead, '', '| Field | Meaning |', '|---|---|', ...rows, ''].join('\n');
}
