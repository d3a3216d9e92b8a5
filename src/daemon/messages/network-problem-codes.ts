import type { ProblemKind } from './problem-kind.ts';

/** The problem codes of VIP networks. `problem-codes.ts` includes them. */
export const NETWORK_PROBLEM_KINDS = {
  'closed-nic-address': {
    severity: 'warning',
    topic: 'NICs',
    lines: [
      '{nic} is closed, but got the address {address} from its network, and lbd drops traffic to it',
      '{nic} is closed, but got the address {address} from its network, which can reach this host there',
    ],
    meaning:
      'DHCP or a router advertisement has configured a [NIC that the host needs only for VIPs](../layer2.md#keep-the-nic-closed). lbd keeps filtering that NIC.',
    action:
      'Turn off DHCP and router advertisements on the NIC. If the host needs an address there, configure a static one, which removes the filter.',
    remedy: 'lbctl check',
  },
  'network-missing': {
    severity: 'error',
    topic: 'NICs',
    lines: ['no host has an interface for {network}: {reason}'],
    meaning:
      'No host can serve the VIPs of this [VIP network](../layer2.md#use-a-network-without-host-addresses). The reason is that of this host.',
    action:
      "Correct the pool's `interfaces` or `node_interfaces`, or create the VLAN. Name a bond or bridge, not its ports.",
    remedy: 'lbctl check',
  },
  'network-unreachable': {
    severity: 'warning',
    topic: 'NICs',
    lines: [
      'this host serves no VIPs of {network}: {reason}',
      '{host} serves no VIPs of {network}: {reason}',
    ],
    meaning:
      "The host's interface for this VIP network is down, or its probes there go unanswered while those of other hosts do not. Other hosts serve the VIPs, and the host becomes eligible again when it gets an answer.",
    action:
      'Check the cable, the switch port, and that every trunk on the way to the gateway carries the VLAN.',
    remedy: 'lbctl members',
  },
  'network-silent': {
    severity: 'warning',
    topic: 'NICs',
    lines: [
      "the gateway {address} of {network} answers no host's probes on {nic}",
      'no other host answers on {nic}',
    ],
    meaning:
      'No host gets an answer on this VIP network, so lbd moves no VIP. The network or its gateway may be down, or a switch filters ARP probes from 0.0.0.0 or isolates the hosts from each other. The VIPs then do not fail over when only this network fails on their owner.',
    action: "Check the network, and the pool's `gateways`. Two hosts need a gateway that answers.",
    remedy: 'lbctl doctor',
  },
} as const satisfies Readonly<Record<string, ProblemKind>>;
