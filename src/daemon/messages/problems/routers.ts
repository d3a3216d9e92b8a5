import type { ProblemKinds } from './problem-kind.ts';

export const ROUTER_PROBLEMS = {
  'bgp-starting': {
    severity: 'warning',
    text: 'BGP: no session is up yet: {peer}< ({address})>: {reason}',
    remedy: 'lbctl bgp',
    subjects: ['peer'],
    logsAfterS: 10,
    meaning:
      'lbd started less than 10 s ago and has no BGP session yet. Routers may not send this host traffic for routed VIPs.',
    action: 'Wait. If the session stays down, lbd reports [bgp-session](#bgp-session).',
  },
  'bgp-session': {
    severity: 'error',
    text: 'BGP: {peer}< ({address})> is not connected: {reason}',
    remedy: 'lbctl bgp',
    subjects: ['peer'],
    logsAfterS: 3,
    meaning: 'The BGP session is down, so this peer does not route traffic to this host.',
    action:
      'If the peer sent an error, the reason starts with it. Check that the ASN, address and password match on both sides. Some routers, such as Junos, reject a hold time below 20 s: increase `hold_time`. If the reason names another program, see [Run beside another BGP speaker](../bgp.md#run-beside-another-bgp-speaker).',
  },
  'bgp-session-held': {
    severity: 'warning',
    text: 'BGP: another program on this host has had the session with {peer}< ({address})> for over an hour: if it is {predecessor}, finish the migration; otherwise set a different source',
    remedy: 'lbctl bgp',
    subjects: ['peer'],
    meaning:
      'With `compat`, lbd waits for the session of the old load balancer, and assumes that it advertises the VIPs. A program that lbd cannot identify counts as that load balancer, and so does any FRR in a migration from MetalLB. If it is something else, the VIPs may not be advertised.',
    action:
      'Run `ss -tnp dst PEER` as root to see the program. If it is the old load balancer, [finish the migration](../migrating.md). Otherwise give the peer a different `source`, because a router accepts only one session from each address.',
  },
  'bgp-change-waiting': {
    severity: 'warning',
    text: {
      trial:
        'BGP: the change of {keys} would end the session with {peer}, so it waits until it works on {first}',
      choosing:
        'BGP: the change of {keys} would end the session with {peer}, so it waits for one host to try it first',
    },
    remedy: 'lbctl bgp',
    subjects: ['peer'],
    logsAfterS: 10,
    meaning:
      'The ConfigMap [changed a peer](../config-map.md#change-a-bgp-peer). This host keeps its session and routes until the new settings work on another host, or until the session goes down.',
    action:
      'If this lasts, run `lbctl bgp` on the host that the message names. Change the router to match, or correct or revert the ConfigMap.',
  },
  'bgp-change-trial': {
    severity: 'warning',
    text: 'BGP: this host tries the new settings for {peer} first; waiting for the result: {hosts}',
    remedy: 'lbctl bgp',
    subjects: ['peer'],
    logsAfterS: 10,
    meaning:
      'The ConfigMap [changed a peer](../config-map.md#change-a-bgp-peer). The other hosts follow when the session of this host stays up.',
    action: 'If the session stays down, change the router to match, or correct or revert the ConfigMap.',
  },
  'bgp-routes': {
    severity: 'error',
    text: 'BGP: {peer}< ({address})>: {reason}',
    remedy: 'lbctl bgp routes',
    subjects: ['peer'],
    meaning:
      'The BGP session is established, but some routes are not advertised to the peer, or lbd cannot read its new password.',
    action:
      'The message names the address family, the limit or the file. Compare the settings on both sides.',
  },
  'not-advertised': {
    severity: 'warning',
    text: 'not advertised: {reason}',
    remedy: 'lbctl check',
    scope: 'cluster',
    logsAfterS: 3,
    meaning:
      'The VIP is routed, but no host has a BGP peer for it, or the rules withhold it from all peers. Clients cannot reach it unless something else provides the route. Without `[gossip]`, a host judges by its own configuration.',
    action:
      'For a layer 2 VIP, set `layer2 = true` in the pool, or move the pool into a subnet of the hosts and run `lbctl reassign`. For a routed VIP, [set up BGP](../bgp.md). If BIRD, FRR or a static route provides the route, set `external_routing = true` in `[virtual]`.',
  },
  'bfd-off': {
    severity: 'warning',
    text: 'BFD: {peer} is not monitored: {reason}',
    remedy: 'lbctl bgp',
    subjects: ['peer'],
    logsAfterS: 3,
    meaning:
      'There is no BFD session with this peer, so the router detects a host failure only when the BGP hold time expires.',
    action:
      'Enable BFD on the router and allow UDP port 3784 (4784 for multihop) through the firewall, or remove `bfd` from the peer.',
  },
  'router-unknown': {
    severity: 'warning',
    text: 'BGP: {reason}',
    remedy: 'lbctl bgp',
    logsAfterS: 3,
    meaning: 'lbd tried to discover the peer on a NIC, and found no router or more than one.',
    action: 'Check that exactly one router sends IPv6 router advertisements on that link.',
  },
  'source-routing': {
    severity: 'warning',
    text: { gateway: '{reason}', rule: '{reason}', failed: 'source routing: cannot {reason}' },
    remedy: 'ip rule',
    meaning:
      "Source routing is incomplete. Replies may leave through a different NIC than the request arrived on, this host may be unable to reach other machines in a pool's aggregate, or packets to unallocated addresses in the aggregate may loop until their TTL expires.",
    action:
      "Set the gateway in `gateways` of the `[[interface]]` or the pool. If another program's routing rule is in the way, follow the advice in the message. To mark connections and to drop looping packets, the kernel needs the modules `nf_tables`, `nft_ct`, `nft_fib_ipv4` and `nft_fib_ipv6`.",
  },
} as const satisfies ProblemKinds;
