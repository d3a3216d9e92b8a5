/**
 * The reasons of all Events and status conditions that lbd writes. No other reason compiles. Users filter and alert by these names, so
 * add and do not rename. `make docs` turns the tables into docs/reference/reasons.md, to which links in the texts are relative.
 */

/** Why a request for a VIP is refused. Each is a `RefusalCode` of `ipam/types.ts` in CamelCase. */
export const REFUSAL_REASONS = {
  PoolExhausted: 'The pools that the Service may use have no free address. Extend one.',
  NoPool: 'No pool is configured, or the Service requests none and every pool has `auto_assign = false`.',
  UnknownPool: 'The requested pool does not exist.',
  PoolSuspended:
    'The pool allocates no addresses for now, because its subnet overlaps another network, or the configuration has an error.',
  PoolNotPermitted: 'The [restrictions](../pools.md#pool-selection) of the pools exclude this Service.',
  NamespaceUnknown: "A pool has a `namespace_selector`, and lbd does not know the namespace's labels yet.",
  QuotaReached: "The namespace has reached the pool's [`max_per_namespace`](../pools.md#quotas).",
  FamilyUnavailable:
    'No pool has an IP family that the Service needs, or the requested address is of a family that the Service lacks.',
  AddressInvalid: 'The requested value is not a list of IP addresses.',
  AddressUnusable: 'The requested address is not a unicast address that other machines can reach.',
  AddressNotInPool: 'The requested address is in no pool, or not in the requested one.',
  AddressWithheld: 'The address is in a pool, but is excluded, or is reserved or kept for another Service.',
  AddressTaken:
    'Another Service or machine uses the address, or it is [protected](../pools.md#protected-addresses).',
  AddressConflict:
    'The Service cannot [share the VIP](../services.md#share-a-vip-between-services): ports overlap, or lbd does not manage the other Service.',
  SharingKeyChanged:
    'The Service keeps its VIP while it waits for the others on it to [get its new sharing key](../services.md#share-a-vip-between-services), or shares it [only because of `compat`](../migrating.md#keep-the-old-annotations). This causes no Event.',
  AddressOfHost: "The IP in the Service's status belongs to a host, so it cannot be a VIP.",
  AnnotationMisspelt:
    "An annotation's name looks like a typo, its value is invalid, or it was set as a label. The message says what lbd expects.",
  AnnotationIgnored:
    'An annotation is unknown, unsupported or invalid, a preference matches no node, or a request that [applies only to the first allocation](../services.md#annotations-of-other-load-balancers) names another VIP or pool. The Service still gets its VIP.',
} as const;

/** The meaning of each reason, by the condition's type and status. */
export const CONDITION_REASONS = {
  'lbd.io/Allocated': {
    True: {
      Allocated: 'The Service has its VIPs, and the message lists them.',
      TakenOver: 'lbd adopted the VIPs from [another load balancer](../migrating.md).',
      HostAddress: 'The VIPs are a host\'s own IPs, from a [`"host"` pool](../home-lab.md).',
      HostPart: "The IPv6 VIP follows the changing prefix of the hosts' network.",
    },
  },
  'lbd.io/Announced': {
    True: { Announced: 'All VIPs are served. The message names each owner, or says `by routing`.' },
    False: {
      NoHost: 'No host serves a VIP for this Service. `lbctl explain` gives the reason for each host.',
      HostFailing:
        'A VIP is on a host that cannot forward its traffic to the pods. The message names the host and the fault.',
      ProbeFailed:
        'A VIP [does not answer probes](problems.md#probe-failed) through a host that gets its traffic, but does through another one. The message names that host.',
      Unanswered:
        'Clients of a VIP [get no answer through any host](problems.md#service-unanswered), although the Service has ready pods.',
      NoRoute:
        '[No host advertises](problems.md#not-advertised) a routed VIP, and none has `[virtual] external_routing = true`.',
      NoEndpoint: 'A routed VIP has no route, because the Service has no ready endpoint.',
      NoNodeName:
        'The endpoints have no `nodeName`, so `externalTrafficPolicy: Local` drops the traffic. Use `Cluster`.',
    },
    Unknown: {
      NotAdvertised:
        'The allocator cannot advertise a routed VIP, and does not know whether another host does, as without `[gossip]` or beyond `max_prefixes`.',
    },
  },
  'lbd.io/Egress': {
    True: { ServiceAddress: 'All pods use the VIP as their [egress IP](../egress.md).' },
    False: { OtherAddress: 'Pods on some nodes use another source IP. The message names the nodes and why.' },
    Unknown: {
      ManyServices:
        'A node has too many Services without their egress IP to report them all. Run `lbctl explain` there.',
    },
  },
} as const;

/** The meaning of each reason, by the kind of object that the Event is about and the Event's type. */
export const EVENT_REASONS = {
  Service: {
    Normal: {
      Allocated: 'The Service got its VIPs.',
      Released: 'The Service gave up its VIPs, for example because it was deleted or changed its type.',
      Announced: 'A host began to announce a layer 2 VIP.',
      OwnershipChanged: 'A layer 2 VIP moved, by failover or hand-over. The message says why.',
      LeftAlone: 'lbd ignores the Service, because its class or an annotation selects another load balancer.',
    },
    Warning: {
      AllocationFailed:
        'lbd [refused a request](#refused-requests), waits for DHCP or external IPAM, or cannot write the status.',
      AnnotationIgnored: REFUSAL_REASONS.AnnotationIgnored,
      LeftAlone:
        'lbd [ignores the Service](../services.md#services-that-lbd-ignores), because another controller wrote its status, or it is being deleted and has no VIP.',
      StatusOverwritten:
        'Another controller [overwrote the status](problems.md#status-overwritten), and lbd restored it.',
      DeletionBlocked:
        "Another load balancer's finalizer blocks the deletion. The message has the command that removes it.",
      NoEligibleHost:
        '[No host may serve](../high-availability.md#which-hosts-can-own-a-vip) the VIP, or its owner has no endpoint of this Service.',
      NotAnnounced: 'A host cannot add a layer 2 VIP, for example because its NIC is down.',
      NotAdvertised: '[No host advertises](problems.md#not-advertised) the route of a routed VIP.',
      ProbeFailed:
        'The VIP [does not answer probes](problems.md#probe-failed) through the host that the message names.',
      Unanswered: 'Clients [get no answer through any host](problems.md#service-unanswered).',
      PodsAvoided:
        'Ready pods [accept no connection](problems.md#pods-avoided) from a host, so it sends new ones to other pods. The message names the pods.',
      AddressConflict: "Another machine answers for the VIP, or the status had a host's own IP.",
      AddressLost: 'A layer 2 VIP expired before its owner renewed it. lbd probes it and adds it again.',
      AddressRepaired: 'Another program removed or changed the VIP on the NIC, and lbd restored it.',
      FewPorts:
        'Pods on a node have used most source ports of their [egress IP](../egress.md) for one destination.',
    },
  },
  ConfigMap: {
    Normal: { ConfigurationTaken: 'The allocator applied a revision of the [ConfigMap](../config-map.md).' },
    Warning: {
      ConfigurationRefused:
        'One host or all hosts rejected a revision, and keep their configuration. The message has the errors.',
      ConfigurationRolledBack:
        'A host returned to its previous configuration, because it lost the API server after it applied a revision.',
    },
  },
  Node: {
    Warning: {
      AddressConflict: 'The Node [lists a VIP](problems.md#node-lists-address) as its own address.',
    },
  },
} as const;

export type RefusalReason = keyof typeof REFUSAL_REASONS;

/** The keys of a table with two levels as a union of pairs, with the outer key in the field `Field` and the inner one in `reason`. */
type Rows<Table, Field extends string> = {
  [Key in keyof Table]: Readonly<Record<Field, Key> & { reason: keyof Table[Key] }>;
}[keyof Table];

/** The pairs of `status` and `reason` that a condition can have. A Service that keeps its VIPs has a refusal with status `True`. */
export type ConditionReason<Type extends keyof typeof CONDITION_REASONS> =
  | Rows<(typeof CONDITION_REASONS)[Type], 'status'>
  | (Type extends 'lbd.io/Allocated'
      ? { readonly status: 'True' | 'False'; readonly reason: RefusalReason }
      : never);

/** The pairs of `type` and `reason` that an Event about this kind of object can have. */
export type EventReason<Kind extends keyof typeof EVENT_REASONS> = Rows<(typeof EVENT_REASONS)[Kind], 'type'>;
