import { CILIUM } from '../../../../src/cli/import/cilium.ts';
import { testImports } from './support/imports.ts';

testImports(CILIUM, [
  {
    title: 'the simplest configuration',
    input: `
apiVersion: "cilium.io/v2"
kind: CiliumLoadBalancerIPPool
metadata:
  name: "blue-pool"
spec:
  blocks:
  - cidr: "198.51.100.0/24"
  - start: "203.0.113.100"
    stop: "203.0.113.200"
---
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata: {name: all}
spec: {loadBalancerIPs: true}
`,
    toml: `
# CiliumLoadBalancerIPPool blue-pool
[[pool]]
name = "blue-pool"
addresses = ["198.51.100.0/24", "203.0.113.100-203.0.113.200"]
share = "namespace"
layer2 = true
`,
    leftovers: '',
  },
  {
    title: 'one with everything',
    input: `
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: tenant}
spec:
  blocks: [{cidr: 198.51.100.0/24}, {cidr: "2001:db8::/112"}, {start: 203.0.113.9}]
  allowFirstLastIPs: "No"
  serviceSelector:
    matchLabels: {io.kubernetes.service.namespace: tenant-a, color: red}
    matchExpressions: [{key: internal, operator: DoesNotExist}]
---
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: one-service}
spec:
  blocks: [{cidr: 192.0.2.7/32}, {cidr: "2001:db8:1::7/128"}]
  serviceSelector:
    matchLabels: {io.kubernetes.service.namespace: shop, io.kubernetes.service.name: web}
---
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: by-name}
spec:
  blocks: [{cidr: 192.0.2.16/28}]
  disabled: true
  serviceSelector:
    matchLabels: {io.kubernetes.service.name: web}
    matchExpressions: [{key: io.kubernetes.service.namespace, operator: NotIn, values: [test, lab]}]
---
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata: {name: policy1}
spec:
  nodeSelector: {matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}]}
  interfaces: ["^eth[0-9]+"]
  externalIPs: true
  loadBalancerIPs: true
---
apiVersion: cilium.io/v2
kind: CiliumBGPClusterConfig
metadata: {name: rack0}
spec:
  nodeSelector: {matchLabels: {rack: rack0}}
  bgpInstances:
  - name: instance-65000
    localASN: 65000
    localPort: 179
    peers:
    - {name: tor, peerASN: 65000, peerAddress: "fd00:10::1", peerConfigRef: {name: cilium-peer}}
    - {name: gateway, peerASN: 65001, autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv4}}}
---
apiVersion: cilium.io/v2
kind: CiliumBGPPeerConfig
metadata: {name: cilium-peer}
spec:
  transport: {peerPort: 1790}
  timers: {holdTimeSeconds: 30, keepAliveTimeSeconds: 10, connectRetryTimeSeconds: 5}
  authSecretRef: bgp-auth-secret
  ebgpMultihop: 4
  gracefulRestart: {enabled: true, restartTimeSeconds: 15}
  families:
  - {afi: ipv4, safi: unicast, advertisements: {matchLabels: {advertise: bgp}}}
  - {afi: ipv6, safi: unicast, advertisements: {matchLabels: {advertise: bgp}}}
---
apiVersion: cilium.io/v2
kind: CiliumBGPAdvertisement
metadata: {name: advertisements, labels: {advertise: bgp}}
spec:
  advertisements:
  - advertisementType: PodCIDR
    attributes: {localPreference: 99}
  - advertisementType: Service
    service: {addresses: [ClusterIP, LoadBalancerIP], aggregationLengthIPv4: 25}
    selector: {matchLabels: {announced: "yes"}}
    attributes:
      communities: {standard: ["65000:99", "4259905793"], wellKnown: [blackhole, no-export], large: ["65000:1:2"]}
      localPreference: 99
---
apiVersion: v1
kind: Node
metadata: {name: worker-1, labels: {rack: rack0}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-2, labels: {rack: rack1}}
`,
    toml: `
# CiliumLoadBalancerIPPool tenant
[[pool]]
name = "tenant"
addresses = ["198.51.100.0/24", "2001:db8::/112", "203.0.113.9"]
exclude = ["198.51.100.0", "198.51.100.255", "2001:db8::", "2001:db8::ffff"]
namespaces = ["tenant-a"]
service_selector = "color=red,!internal"
share = "namespace"
interfaces = ["eth0*", "eth1*", "eth2*", "eth3*", "eth4*", "eth5*", "eth6*", "eth7*", "eth8*", "eth9*"]
node_selector = "!node-role.kubernetes.io/control-plane"
[pool.aggregate]
v4 = 25

# CiliumLoadBalancerIPPool one-service
[[pool]]
name = "one-service"
addresses = ["192.0.2.7/32", "2001:db8:1::7/128"]
namespaces = ["shop"]
share = "namespace"
interfaces = ["eth0*", "eth1*", "eth2*", "eth3*", "eth4*", "eth5*", "eth6*", "eth7*", "eth8*", "eth9*"]
node_selector = "!node-role.kubernetes.io/control-plane"
[pool.reserve]
"shop/web" = ["192.0.2.7", "2001:db8:1::7"]

# CiliumLoadBalancerIPPool by-name
[[pool]]
name = "by-name"
addresses = ["192.0.2.16/28"]
namespace_selector = "kubernetes.io/metadata.name notin (test,lab)"
service_selector = "lbd.io/none,!lbd.io/none"
share = "namespace"
interfaces = ["eth0*", "eth1*", "eth2*", "eth3*", "eth4*", "eth5*", "eth6*", "eth7*", "eth8*", "eth9*"]
node_selector = "!node-role.kubernetes.io/control-plane"

[bgp]
asn = 65000

# CiliumBGPClusterConfig rack0, peer tor
[[bgp.peer]]
name = "tor"
address = "fd00:10::1"
port = 1790
asn = 65000
password_file = "/etc/lbd/tor.password"
hold_time = "30s"
node_selector = "rack=rack0"

# CiliumBGPClusterConfig rack0, peer gateway
[[bgp.peer]]
name = "gateway"
gateway = "v4"
asn = 65001
node_selector = "rack=rack0"

# CiliumBGPAdvertisement advertisements
[[bgp.advertise]]
peers = ["tor"]
service_selector = "announced=yes"
communities = ["65000:99", "65001:257", "65535:666", "no-export", "65000:1:2"]
local_pref = 99

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
CiliumLoadBalancerIPPool by-name: spec.disabled: "service_selector" matches no Service, so existing Services keep their VIPs and new ones get none
CiliumBGPPeerConfig cilium-peer: spec.timers.connectRetryTimeSeconds: lbd has no equivalent
CiliumBGPPeerConfig cilium-peer: not imported, because lbd needs no such setting: spec.ebgpMultihop, spec.gracefulRestart.enabled, spec.gracefulRestart.restartTimeSeconds, spec.timers.keepAliveTimeSeconds
WARNING: CiliumL2AnnouncementPolicy policy1: spec.externalIPs: lbd does not announce these. If Services have any, keep this policy at the switch, with loadBalancerIPs set to false
WARNING: CiliumLoadBalancerIPPool tenant: it is announced at layer 2 and by BGP: VIPs in a subnet of the hosts are layer 2 and lose their routes, and the others are routed, only on the nodes and for the Services of layer 2; to keep the routes, append a [[bgp.advertise]] rule, and set local = true in it and in all other rules
WARNING: CiliumLoadBalancerIPPool one-service: it is announced at layer 2 and by BGP: VIPs in a subnet of the hosts are layer 2 and lose their routes, and the others are routed, only on the nodes and for the Services of layer 2; to keep the routes, append a [[bgp.advertise]] rule, and set local = true in it and in all other rules
WARNING: CiliumLoadBalancerIPPool by-name: spec.serviceSelector: an lbd pool cannot select Services by name, so "service_selector" matches none: list new ones in [pool.reserve]
WARNING: CiliumLoadBalancerIPPool by-name: it is announced at layer 2 and by BGP: VIPs in a subnet of the hosts are layer 2 and lose their routes, and the others are routed, only on the nodes and for the Services of layer 2; to keep the routes, append a [[bgp.advertise]] rule, and set local = true in it and in all other rules
WARNING: CiliumBGPAdvertisement advertisements: spec.advertisements[0].advertisementType: left out, because lbd advertises only VIPs of LoadBalancer Services
WARNING: CiliumBGPAdvertisement advertisements: its aggregate is larger than pool "one-service", so lbd advertises each VIP instead
WARNING: CiliumBGPAdvertisement advertisements: its aggregate is larger than pool "by-name", so lbd advertises each VIP instead
WARNING: CiliumBGPAdvertisement advertisements: lbd warns: service_selector: expected pools without an aggregate, got "tenant": the peers of this rule get a host route for each VIP in place of its aggregate. To keep it, limit the rule with pools or peers
WARNING: CiliumBGPPeerConfig cilium-peer: spec.authSecretRef: before you start lbd, write the password to /etc/lbd/tor.password on every host, for root and the group lbd (mode 0640)
WARNING: CiliumBGPClusterConfig rack0: spec.bgpInstances[0].localPort: lbd connects and never listens: the router must accept the connection
WARNING: CiliumBGPClusterConfig rack0, peer tor: it also gets PodCIDR and ClusterIP routes, which lbd does not advertise. They are lost if you delete Cilium's BGP configuration. To keep them, make the switch by removing only the LoadBalancer IPs from what Cilium advertises. lbd cannot use a session that another program keeps, so before you start lbd, give each host a second address that the router accepts as a neighbour, and set "source" in each [[bgp.peer]] to a prefix that contains only these addresses
`,
  },
  {
    title: 'resources before 1.16',
    input: `
apiVersion: cilium.io/v2alpha1
kind: CiliumLoadBalancerIPPool
metadata: {name: blue, labels: {tier: blue}}
spec:
  cidrs: [{cidr: 198.51.100.0/24}]
---
apiVersion: cilium.io/v2alpha1
kind: CiliumLoadBalancerIPPool
metadata: {name: red}
spec:
  cidrs: [{cidr: 203.0.113.0/24}]
  allowFirstLastIPs: "Yes"
---
apiVersion: cilium.io/v2alpha1
kind: CiliumBGPPeeringPolicy
metadata: {name: rack0}
spec:
  nodeSelector: {matchLabels: {kubernetes.io/hostname: worker-1}}
  virtualRouters:
  - localASN: 64512
    exportPodCIDR: true
    serviceSelector: {matchExpressions: [{key: somekey, operator: NotIn, values: [never-used-value]}]}
    neighbors:
    - peerAddress: 10.0.0.1/32
      peerASN: 64513
      eBGPMultihopTTL: 10
      holdTimeSeconds: 90
      advertisedPathAttributes:
      - selectorType: CiliumLoadBalancerIPPool
        selector: {matchLabels: {tier: blue}}
        communities: {standard: ["64512:100"]}
      - selectorType: PodCIDR
        localPreference: 150
`,
    toml: `
# CiliumLoadBalancerIPPool blue
[[pool]]
name = "blue"
addresses = ["198.51.100.0/24"]
exclude = ["198.51.100.0", "198.51.100.255"]
share = "namespace"

# CiliumLoadBalancerIPPool red
[[pool]]
name = "red"
addresses = ["203.0.113.0/24"]
share = "namespace"

[bgp]
asn = 64512

# CiliumBGPPeeringPolicy rack0, neighbour 10.0.0.1
[[bgp.peer]]
address = "10.0.0.1"
asn = 64513
hold_time = "90s"
hosts = ["worker-1"]

# CiliumBGPPeeringPolicy rack0
[[bgp.advertise]]
pools = ["blue"]
communities = ["64512:100"]
`,
    leftovers: `
CiliumBGPPeeringPolicy rack0: spec.virtualRouters[0].neighbors[0].advertisedPathAttributes[1].selectorType: left out, because these attributes are not for VIPs
CiliumBGPPeeringPolicy rack0: not imported, because lbd needs no such setting: spec.virtualRouters[0].neighbors[0].eBGPMultihopTTL
WARNING: CiliumBGPPeeringPolicy rack0, neighbour 10.0.0.1: it also gets PodCIDR routes, which lbd does not advertise. They are lost if you delete Cilium's BGP configuration. To keep them, make the switch by removing only the LoadBalancer IPs from what Cilium advertises. lbd cannot use a session that another program keeps, so before you start lbd, give each host a second address that the router accepts as a neighbour, and set "source" in each [[bgp.peer]] to a prefix that contains only these addresses
`,
  },
  {
    title: 'fields whose absence means something',
    input: `
apiVersion: cilium.io/v2alpha1
kind: CiliumLoadBalancerIPPool
metadata: {name: green}
spec: {blocks: [{cidr: 198.51.100.0/25}, {start: 203.0.113.1, stop: 203.0.113.9}]}
---
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata: {name: external}
spec: {externalIPs: true, interfaces: [eth7]}
---
apiVersion: cilium.io/v2alpha1
kind: CiliumBGPPeeringPolicy
metadata: {name: rack1}
spec:
  virtualRouters:
  - localASN: 64600
    serviceSelector: {matchExpressions: [{key: a, operator: NotIn, values: [b]}]}
    serviceAdvertisements: [ClusterIP, ExternalIP]
    neighbors: [{peerAddress: 10.1.0.1/32, peerASN: 64601}]
  - localASN: 64600
    serviceSelector: {matchExpressions: [{key: a, operator: NotIn, values: [b]}]}
    serviceAdvertisements: [ClusterIP, LoadBalancerIP]
    neighbors: [{peerAddress: 10.1.0.2/32, peerASN: 64601}]
---
apiVersion: cilium.io/v2
kind: CiliumBGPClusterConfig
metadata: {name: gateways}
spec:
  bgpInstances:
  - localASN: 64600
    peers:
    - {name: four, peerConfigRef: {name: all}, autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv4}}}
    - {name: six, autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv6}}}
    - {name: leaf, autoDiscovery: {mode: Unnumbered, unnumbered: {interface: eth5}}}
---
apiVersion: cilium.io/v2
kind: CiliumBGPPeerConfig
metadata: {name: all}
spec: {families: [{afi: ipv4, safi: unicast, advertisements: {}}]}
---
apiVersion: cilium.io/v2
kind: CiliumBGPAdvertisement
metadata: {name: services}
spec:
  advertisements:
  - {advertisementType: Service, service: {addresses: [LoadBalancerIP]}, attributes: {localPreference: 7}}
  - advertisementType: Service
    service: {addresses: [LoadBalancerIP]}
    selector: {}
    attributes: {communities: {standard: ["64600:1"]}}
`,
    toml: `
# CiliumLoadBalancerIPPool green
[[pool]]
name = "green"
addresses = ["198.51.100.0/25", "203.0.113.1-203.0.113.9"]
exclude = ["198.51.100.0", "198.51.100.127"]
share = "namespace"

[bgp]
asn = 64600

# CiliumBGPClusterConfig gateways, peer four
[[bgp.peer]]
name = "four"
gateway = "v4"

# CiliumBGPClusterConfig gateways, peer six
[[bgp.peer]]
name = "six"
gateway = "v6"

# CiliumBGPClusterConfig gateways, peer leaf
[[bgp.peer]]
name = "leaf"
interface = "eth5"

# CiliumBGPPeeringPolicy rack1, neighbour 10.1.0.2
[[bgp.peer]]
address = "10.1.0.2"
asn = 64601

# CiliumBGPAdvertisement services
[[bgp.advertise]]
peers = ["four"]
communities = ["64600:1"]

# CiliumBGPPeeringPolicy rack1
[[bgp.advertise]]
peers = ["10.1.0.2"]
service_selector = "a notin (b)"

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
CiliumL2AnnouncementPolicy external: spec.loadBalancerIPs: left out, because this policy does not cover LoadBalancer IPs
CiliumLoadBalancerIPPool green: spec.allowFirstLastIPs: not set: "exclude" lists the first and last IP of each block, which Cilium allocates only since 1.16
CiliumBGPAdvertisement services: spec.advertisements[0].selector: left out, because without a selector it matches no Service
WARNING: CiliumL2AnnouncementPolicy external: spec.externalIPs: lbd does not announce these. If Services have any, keep this policy at the switch, with loadBalancerIPs set to false
WARNING: CiliumBGPPeeringPolicy rack1: spec.virtualRouters[0].serviceAdvertisements: has no LoadBalancerIP, so lbd advertises nothing to these routers
WARNING: CiliumBGPPeeringPolicy rack1, neighbour 10.1.0.1: left out, because it gets only ClusterIP and ExternalIP routes, which lbd does not advertise. Keep this peer in Cilium at the switch
WARNING: CiliumBGPPeeringPolicy rack1, neighbour 10.1.0.2: it also gets ClusterIP routes, which lbd does not advertise. They are lost if you delete Cilium's BGP configuration. To keep them, make the switch by removing only the LoadBalancer IPs from what Cilium advertises. lbd cannot use a session that another program keeps, so before you start lbd, give each host a second address that the router accepts as a neighbour, and set "source" in each [[bgp.peer]] to a prefix that contains only these addresses
`,
  },
  {
    title: 'nothing that lbd can use',
    input: `
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: empty}
spec: {blocks: []}
---
apiVersion: cilium.io/v2
kind: CiliumBGPClusterConfig
metadata: {name: cilium-bgp}
spec: {bgpInstances: [{name: a, localASN: 65000, peers: [{name: b, peerASN: 65000}]}]}
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: policy}
`,
    toml: `

`,
    leftovers: `
WARNING: CiliumLoadBalancerIPPool empty: spec.blocks: without addresses this pool is left out
WARNING: CiliumBGPClusterConfig cilium-bgp: spec.bgpInstances[0].peers[0].peerAddress: without an address this peer is left out
WARNING: cilium.io/CiliumNetworkPolicy: 1 object of this kind is not imported
`,
  },
]);
