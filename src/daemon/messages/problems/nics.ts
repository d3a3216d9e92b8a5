import type { ProblemKinds } from './problem-kind.ts';

/** A host without a network sees the API server, the routers and all other hosts fail, and no host to serve the VIPs. */
const NIC_FAULT = {
  replaces: ['host-slow'],
  effects: [
    'api-unreachable',
    'services-unknown',
    'services-cached',
    'lease-failed',
    'allocator-missing',
    'token-not-renewed',
    'unwritten-elsewhere',
    'member-dead',
    'member-suspected',
    'member-silent',
    'member-not-forwarding',
    'member-kube-proxy-down',
    'member-pods-unreachable',
    'host-unreachable',
    'host-not-forwarding',
    'address-unowned',
    'address-moving',
    'address-not-forwarded',
    'address-without-subnet',
    'service-unserved',
    'bgp-session',
    'not-advertised',
    'routed-connections-not-kept',
  ],
} as const;

export const NIC_PROBLEMS = {
  'nic-down': {
    ...NIC_FAULT,
    severity: 'error',
    text: '{nic} is down: this host cannot serve VIPs {where}',
    remedy: 'ip link set {nic} up',
    subjects: ['nic'],
    meaning:
      'The NIC is administratively down. With `[gossip]`, its VIPs have failed over to other hosts. Fix this first: it usually causes the other problems on this host.',
    action:
      "Bring the NIC up, and check the network manager's journal for what disabled it. The kernel removed the NIC's IPv6 addresses and default route. If they do not return, run `networkctl reconfigure NIC`, or `ifdown NIC; ifup NIC` with ifupdown.",
  },
  'nic-without-carrier': {
    ...NIC_FAULT,
    severity: 'error',
    text: '{nic} has no carrier: this host cannot serve VIPs {where}',
    remedy: 'ip -statistics link show {nic}',
    subjects: ['nic'],
    groupBy: ['nic'],
    meaning:
      'The NIC is up but has no link. Its VIPs have failed over to other hosts. A host that knows no other member keeps them, but only it can reach them. Fix this first: it usually causes the other problems on this host.',
    action: 'Check the cable, the transceiver and the switch port.',
  },
  'nic-without-address': {
    ...NIC_FAULT,
    severity: 'error',
    text: {
      lost: '{nic} lost its IP address {address}: this host cannot serve VIPs {where}',
      none: '{nic} has no IP address: this host cannot serve VIPs {where}',
    },
    remedy: 'ip address add {address} dev {nic}',
    subjects: ['nic', 'address'],
    groupBy: ['nic'],
    meaning:
      'lbd announces a layer 2 VIP only on a NIC where the host has its own IP in the same subnet. A network manager removed that IP, or its DHCP lease expired.',
    action:
      'Restore the address. If it comes from DHCP, renew the lease instead with `networkctl renew NIC`. If you removed it on purpose, run `lbctl reload`.',
  },
  'default-route-lost': {
    severity: 'error',
    text: '{nic} lost its default route via {gateway}: this host cannot reply to clients behind that router',
    remedy: 'ip route add default via {gateway} dev {nic}',
    subjects: ['nic', 'gateway'],
    groupBy: ['nic'],
    meaning:
      'The kernel removes the default route when a NIC goes down, and does not restore it when the NIC comes back up. No network manager restored it within 10 s. Routed VIPs do not work on this host either.',
    action:
      'Add the route again, or reconfigure the NIC with `networkctl reconfigure NIC` (`ifdown NIC; ifup NIC` with ifupdown). If you removed the route on purpose, run `lbctl reload`.',
  },
  'closed-nic-address': {
    severity: 'warning',
    text: {
      dropped: '{nic} is closed, but got the address {address} from its network, and lbd drops traffic to it',
      reachable:
        '{nic} is closed, but got the address {address} from its network, which can reach this host there',
    },
    remedy: 'lbctl check',
    meaning:
      'DHCP or a router advertisement has configured a [NIC that the host needs only for VIPs](../layer2.md#keep-the-nic-closed). lbd keeps filtering that NIC.',
    action:
      'Turn off DHCP and router advertisements on the NIC. If the host needs an address there, configure a static one, which removes the filter.',
  },
  'cilium-local-pods': {
    severity: 'warning',
    text: {
      closed:
        "connections from {nic} to pods on this node are dropped: Cilium replaces their VIP before lbd's filter sees it",
      strict:
        'rp_filter = 1 on {nic} drops connections to pods on this node, unless Cilium uses BPF host routing; set it to 2',
    },
    remedy: 'lbctl check',
    meaning:
      "[Cilium rewrites requests from a VIP network](../firewall.md#with-cilium), so that they look like packets that were sent to a pod's IP. The warning about lbd's filter ends 10 minutes after the last drop.",
    action:
      "For lbd's filter, use Cilium's BPF host routing, or give the host a static address on the NIC. Both open pods to that network. For `rp_filter`, set it to 2 on the NIC.",
  },
  'network-missing': {
    severity: 'error',
    text: 'no host has an interface for {network}: {reason}',
    remedy: 'lbctl check',
    subjects: ['network'],
    meaning:
      'No host can serve the VIPs of this [VIP network](../layer2.md#use-a-network-without-host-addresses). The reason is that of this host.',
    action:
      "Correct the pool's `interfaces` or `node_interfaces`, or create the VLAN. Name a bond or bridge, not its ports.",
  },
  'network-unreachable': {
    severity: 'warning',
    text: {
      absent: 'this host serves no VIPs of {network}: {reason}',
      down: 'this host serves no VIPs of {network}: {nic} is down',
      'no-gateway':
        'this host ranks last for VIPs of {network}: the gateway {gateway} answers other hosts, but not this one on {nic}; check the cable, the switch port and its VLANs',
      'no-hosts':
        'this host ranks last for VIPs of {network}: the other hosts reach each other, but not this one on {nic}; check the cable, the switch port and its VLANs',
      'member-down': '{host} serves no VIPs of {network}: its interface is down',
      'member-unreachable': '{host} ranks last for VIPs of {network}: it cannot reach that network',
    },
    remedy: 'lbctl members',
    subjects: ['host', 'network'],
    logsAfterS: 3,
    meaning:
      "The host's interface for this VIP network is down, or its probes there go unanswered while those of other hosts do not. Other hosts serve the VIPs until it gets an answer. If its interface is up, it keeps those that no other host can take.",
    action:
      'Check the cable, the switch port, and that every trunk on the way to the gateway carries the VLAN.',
  },
  'network-silent': {
    severity: 'warning',
    text: {
      gateway: "the gateway {gateway} of {network} answers no host's probes on {nic}",
      hosts:
        'no other host answers on {nic}, and without a gateway for {network} lbd cannot tell whose link has failed',
    },
    remedy: 'lbctl doctor',
    subjects: ['network'],
    logsAfterS: 3,
    meaning:
      'No host gets an answer on this VIP network, so lbd moves no VIP. The network or its gateway may be down, or a switch filters ARP probes from 0.0.0.0 or isolates the hosts from each other. The VIPs then do not fail over when only this network fails on their owner.',
    action: "Check the network, and the pool's `gateways`. Two hosts need a gateway that answers.",
  },
} as const satisfies ProblemKinds;
