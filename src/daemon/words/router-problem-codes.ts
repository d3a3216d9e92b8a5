import type { ProblemKind } from './problem-kind.ts';

/** The chapter "Routers" of `problem-codes.ts`. */
export const ROUTER_PROBLEM_KINDS = {
  'bgp-starting': {
    severity: 'warning',
    topic: 'Routers',
    lines: ['BGP: no session is up yet: {router}: {reason}'],
    meaning: 'lbd started less than 10 s ago. Routers may send this host no traffic for routed addresses.',
    action: 'Wait. If the session stays down, the error `bgp-session` follows.',
    remedy: 'lbctl bgp',
  },
  'bgp-session': {
    severity: 'error',
    topic: 'Routers',
    lines: ['BGP: {router} is not connected: {reason}'],
    meaning: 'This host has no session with the router, so the router sends it nothing.',
    action:
      'The reason begins with what the router said, if it said anything. Compare ASN, address and password on both sides. Some routers, such as Junos, refuse a hold time below 20 s: set a longer `hold_time`.',
    remedy: 'lbctl bgp',
  },
  'bgp-routes': {
    severity: 'error',
    topic: 'Routers',
    lines: ['BGP: {router}: {reason}'],
    meaning: 'The session is up, and the router does not get all its routes.',
    action: 'The reason names the family or the limit. Compare both ends.',
    remedy: 'lbctl bgp routes',
  },
  'bfd-off': {
    severity: 'warning',
    topic: 'Routers',
    lines: ['BFD: {router} is not watched: {reason}'],
    meaning:
      'BFD does not run with this router, which notices a dead host only when the hold time of BGP ends.',
    action:
      'Turn BFD on at the router and let UDP port 3784 (4784 over several hops) through the firewall, or remove `bfd` here.',
    remedy: 'lbctl bgp',
  },
  'router-unknown': {
    severity: 'warning',
    topic: 'Routers',
    lines: ['BGP: {reason}'],
    meaning: 'lbd looks for the router at the other end of a NIC, and finds none or several.',
    action: 'See that the router advertises itself on that link (IPv6 router advertisements).',
    remedy: 'lbctl bgp',
  },
  'source-routing': {
    severity: 'warning',
    topic: 'Routers',
    lines: [
      'source routing: no gateway of {nic} is known for {subnet}, so answers leave by the default route of the host: {advice}',
      'source routing: cannot {reason}',
    ],
    meaning:
      'Answers to clients may leave by another NIC than the one on which the question came. Or this host does not reach other machines in an aggregate of a pool, or packets for its free addresses go to and fro until their TTL ends.',
    action:
      'Name the gateway in `[[interface]] gateways`. To drop packets, the kernel needs the modules `nf_tables`, `nft_fib_ipv4` and `nft_fib_ipv6`.',
    remedy: 'ip rule',
  },
} as const satisfies Readonly<Record<string, ProblemKind>>;
