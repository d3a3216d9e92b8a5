import { METALLB } from '../../../../src/cli/import/metallb.ts';
import { testImports } from './support/imports.ts';

const BFD_WARNING =
  'if the router runs BIRD, set "error wait time 1, 10;" in its BGP protocols before the switch, or it can refuse nodes for a minute. BFD stays off until MetalLB is uninstalled';

testImports(METALLB, [
  {
    title: 'the simplest configuration',
    input: `
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata:
  name: first-pool
  namespace: metallb-system
spec:
  addresses:
  - 192.0.2.0/28
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata:
  name: example
  namespace: metallb-system
`,
    toml: `
# IPAddressPool first-pool
[[pool]]
name = "first-pool"
addresses = ["192.0.2.0/28"]
layer2 = true
`,
    leftovers: `

`,
  },
  {
    title: 'one with everything',
    input: `
apiVersion: v1
kind: List
items:
- apiVersion: metallb.io/v1beta1
  kind: IPAddressPool
  metadata: {name: last, labels: {tier: public}}
  spec:
    addresses: [198.51.100.0/24, "2001:db8::/64"]
    autoAssign: true
    avoidBuggyIPs: true
- apiVersion: metallb.io/v1beta1
  kind: IPAddressPool
  metadata: {name: second}
  spec:
    addresses: [203.0.113.20-203.0.113.29]
    serviceAllocation:
      priority: 50
      serviceSelectors: [{matchExpressions: [{key: app, operator: In, values: [web, api]}]}]
- apiVersion: metallb.io/v1beta1
  kind: IPAddressPool
  metadata: {name: first}
  spec:
    addresses: [203.0.113.0-203.0.113.9]
    autoAssign: false
    serviceAllocation:
      priority: 20
      namespaces: [shop, crm]
      namespaceSelectors:
      - matchLabels: {team: sales}
      - matchExpressions: [{key: vip, operator: Exists}]
- apiVersion: metallb.io/v1beta1
  kind: L2Advertisement
  metadata: {name: layer2}
  spec:
    ipAddressPools: [first, second]
    interfaces: [eth0, eth1]
    nodeSelectors: [{matchLabels: {rack: r1}}]
- apiVersion: metallb.io/v1beta1
  kind: BGPAdvertisement
  metadata: {name: public}
  spec:
    ipAddressPoolSelectors: [{matchLabels: {tier: public}}]
    aggregationLength: 26
    aggregationLengthV6: 128
    localPref: 100
    communities: [vpn-only, "large:64512:1:2", 65535:65281]
    peers: [tor]
    nodeSelectors: [{matchLabels: {kubernetes.io/hostname: edge-1}}]
- apiVersion: metallb.io/v1beta1
  kind: BGPAdvertisement
  metadata: {name: second-of-public}
  spec:
    ipAddressPools: [last]
    aggregationLength: 26
    localPref: 100
    communities: ["64512:7"]
    peers: [tor]
    nodeSelectors: [{matchLabels: {kubernetes.io/hostname: edge-1}}]
- apiVersion: metallb.io/v1beta1
  kind: Community
  metadata: {name: communities}
  spec: {communities: [{name: vpn-only, value: "1234:1"}]}
- apiVersion: metallb.io/v1beta1
  kind: BFDProfile
  metadata: {name: fast}
  spec: {receiveInterval: 20, transmitInterval: 30, detectMultiplier: 5, echoMode: true, passiveMode: false}
- apiVersion: metallb.io/v1beta2
  kind: BGPPeer
  metadata: {name: tor}
  spec:
    myASN: 64512
    peerASN: 64512
    peerAddress: 10.0.0.1
    peerPort: 180
    sourceAddress: 10.0.0.9
    holdTime: 1m30s
    keepaliveTime: 30s
    connectTime: 10s
    routerID: 10.0.0.9
    password: not to be printed
    bfdProfile: fast
    ebgpMultiHop: false
    enableGracefulRestart: true
    dualStackAddressFamily: true
    disableMP: false
    nodeSelectors: [{matchLabels: {rack: r1}}]
- apiVersion: metallb.io/v1beta2
  kind: BGPPeer
  metadata: {name: unnumbered}
  spec: {myASN: 64600, dynamicASN: external, interface: eth3, passwordSecret: {name: bgp}}
- apiVersion: v1
  kind: Node
  metadata: {name: edge-1, labels: {rack: r1, kubernetes.io/hostname: edge-1}}
- apiVersion: v1
  kind: Node
  metadata: {name: edge-2, labels: {rack: r2, kubernetes.io/hostname: edge-2}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: controller}
`,
    toml: `
# IPAddressPool first
[[pool]]
name = "first"
addresses = ["203.0.113.0-203.0.113.9"]
auto_assign = false
namespaces = ["shop", "crm"]
namespace_selector = ["team=sales", "vip"]
layer2 = true
interfaces = ["eth0", "eth1"]
node_selector = "rack=r1"

# IPAddressPool second
[[pool]]
name = "second"
addresses = ["203.0.113.20-203.0.113.29"]
service_selector = "app in (web,api)"
layer2 = true
interfaces = ["eth0", "eth1"]
node_selector = "rack=r1"

# IPAddressPool last
[[pool]]
name = "last"
addresses = ["198.51.100.0/24", "2001:db8::/64"]
avoid_buggy_ips = true
[pool.aggregate]
v4 = 26

[bgp]
asn = 64512

# BGPPeer tor
[[bgp.peer]]
name = "tor"
address = "10.0.0.1"
port = 180
asn = 64512
source = "10.0.0.9"
password_file = "/etc/lbd/tor.password"
hold_time = "90s"
bfd = "50ms"
node_selector = "rack=r1"

# BGPPeer unnumbered
[[bgp.peer]]
name = "unnumbered"
interface = "eth3"
password_file = "/etc/lbd/unnumbered.password"
local_asn = 64600

# BGPAdvertisement public + BGPAdvertisement second-of-public
[[bgp.advertise]]
pools = ["last"]
peers = ["tor"]
hosts = ["edge-1"]
communities = ["1234:1", "64512:1:2", "no-export", "64512:7"]
local_pref = 100

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
BFDProfile fast: spec.echoMode: lbd has no equivalent
BFDProfile fast: spec.detectMultiplier: in lbd a BFD session goes down after three missed packets
BFDProfile fast: spec.receiveInterval: lbd has one interval for both directions, and uses the longer one
BFDProfile fast: spec.transmitInterval: lbd takes 50ms to 10s, so 50ms apply
BGPPeer tor: spec.connectTime: lbd has no equivalent
BGPPeer tor: spec.routerID: lbd chooses one for each host; to set it, write "bgp.router_id" in a file in /etc/lbd.d on that host
BGPPeer tor: spec.keepaliveTime: lbd sends three keepalives per "hold_time"
BGPPeer tor: not imported, because lbd needs no such setting: spec.enableGracefulRestart
apps/Deployment: 1 object of this kind is not imported
WARNING: BGPPeer tor: spec.password: before you start lbd, write the password to /etc/lbd/tor.password on every host, for root and the group lbd (mode 0640)
WARNING: BGPPeer tor: spec.bfdProfile: ${BFD_WARNING}
WARNING: BGPPeer unnumbered: spec.passwordSecret: before you start lbd, write the password to /etc/lbd/unnumbered.password on every host, for root and the group lbd (mode 0640)
`,
  },
  {
    title: 'the ConfigMap before 0.13',
    input: `
apiVersion: v1
kind: ConfigMap
metadata:
  namespace: metallb-system
  name: config
data:
  config: |
    peers:
    - peer-address: 10.0.0.1
      peer-asn: 64513
      my-asn: 64512
      hold-time: 120s
      password: "not to be printed"
      bfd-profile: slow
      ebgp-multihop: true
      source-address: 10.0.0.9
      node-selectors:
      - match-labels:
          kubernetes.io/hostname: prod-01
    address-pools:
    - name: my-ip-space
      protocol: bgp
      addresses:
      - 198.51.100.0/24
      avoid-buggy-ips: true
      bgp-advertisements:
      - aggregation-length: 32
        localpref: 100
        communities:
        - 64512:1
        - no-export
    - name: My L2_space
      protocol: layer2
      auto-assign: false
      addresses:
      - 192.0.2.10-192.0.2.50
    bgp-communities:
      no-export: 65535:65281
    bfd-profiles:
    - name: slow
      receive-interval: 500
`,
    toml: `
# ConfigMap config, my-ip-space
[[pool]]
name = "my-ip-space"
addresses = ["198.51.100.0/24"]
avoid_buggy_ips = true

# ConfigMap config, my-l2-space
[[pool]]
name = "my-l2-space"
addresses = ["192.0.2.10-192.0.2.50"]
auto_assign = false
layer2 = true

[bgp]
asn = 64512

# ConfigMap config, peer1
[[bgp.peer]]
name = "peer1"
address = "10.0.0.1"
asn = 64513
source = "10.0.0.9"
password_file = "/etc/lbd/peer1.password"
hold_time = "2m"
bfd = "500ms"
hosts = ["prod-01"]

# ConfigMap config, my-ip-space
[[bgp.advertise]]
pools = ["my-ip-space"]
communities = ["64512:1", "no-export"]

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
ConfigMap config: bfd-profiles[0].receive-interval: lbd has one interval for both directions, and uses the longer one
ConfigMap config: not imported, because lbd needs no such setting: peers[0].ebgp-multihop
WARNING: ConfigMap config: address-pools[1].name: "my-l2-space" in lbd; update the Service annotations that refer to it
WARNING: ConfigMap config: peers[0].password: before you start lbd, write the password to /etc/lbd/peer1.password on every host, for root and the group lbd (mode 0640)
WARNING: ConfigMap config: peers[0].bfd-profile: ${BFD_WARNING}
`,
  },
  {
    title: 'the AddressPool before IPAddressPool',
    input: `
apiVersion: metallb.io/v1beta1
kind: AddressPool
metadata: {name: routed}
spec:
  protocol: bgp
  addresses: [198.51.100.0/24]
  bgpAdvertisements: [{aggregationLength: 24, communities: ["64512:1"]}]
---
apiVersion: metallb.io/v1beta1
kind: BGPPeer
metadata: {name: tor}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 10.0.0.1}
`,
    toml: `
# AddressPool routed
[[pool]]
name = "routed"
addresses = ["198.51.100.0/24"]
[pool.aggregate]
v4 = 24

[bgp]
asn = 64512

# BGPPeer tor
[[bgp.peer]]
name = "tor"
address = "10.0.0.1"
asn = 64513

# AddressPool routed
[[bgp.advertise]]
communities = ["64512:1"]
`,
    leftovers: `

`,
  },
  {
    title: 'one pool with a priority, and another ASN towards one router',
    input: `
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: only}
spec: {addresses: [192.0.2.0/28], serviceAllocation: {priority: 7, namespaces: [shop]}}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: migrated}
spec: {myASN: 64600, localASN: 64700, dynamicASN: internal, peerAddress: 10.2.0.1, holdTime: 1h0m0s}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: plain}
spec: {myASN: 64600, peerASN: 64601, peerAddress: 10.2.0.2}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: preferred}
spec: {peers: [migrated], localPref: 9, communities: [NO_EXPORT]}
`,
    toml: `
# IPAddressPool only
[[pool]]
name = "only"
addresses = ["192.0.2.0/28"]
namespaces = ["shop"]

[bgp]
asn = 64600

# BGPPeer migrated
[[bgp.peer]]
name = "migrated"
address = "10.2.0.1"
asn = 64700
hold_time = "60m"
local_asn = 64700

# BGPPeer plain
[[bgp.peer]]
name = "plain"
address = "10.2.0.2"
asn = 64601

# BGPAdvertisement preferred
[[bgp.advertise]]
peers = ["migrated"]
communities = ["no-export"]
local_pref = 9

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `

`,
  },
  {
    title: 'nothing that lbd can use',
    input: `
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: wrong}
spec:
  addresses: [192.0.2.9-192.0.2.1, 127.0.0.1/32, example.com]
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: nowhere}
spec: {myASN: 0, peerASN: 64513, peerAddress: fe80::1}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: of-nothing}
spec: {ipAddressPools: [missing], peers: [missing]}
---
apiVersion: crd.projectcalico.org/v1
kind: BGPPeer
metadata: {name: of-calico}
spec: {peerIP: 10.0.0.1, asNumber: 64512}
`,
    toml: `

`,
    leftovers: `
WARNING: IPAddressPool wrong: spec.addresses: 127.0.0.1/32: expected an address that can be a VIP; it is a loopback address (RFC 1122 3.2.1.3)
WARNING: BGPPeer nowhere: spec.peerAddress: expected an address that is unique beyond its link, got fe80::1; for a link-local router, add a [[bgp.peer]] with "interface"
WARNING: BGPPeer nowhere: spec.peerAddress: without an address or an interface this peer is left out
WARNING: BGPAdvertisement of-nothing: spec.ipAddressPools: refers to objects that the input lacks: missing
WARNING: BGPAdvertisement of-nothing: spec.peers: refers to objects that the input lacks: missing
WARNING: BGPAdvertisement of-nothing: left out, because no peer is imported
WARNING: crd.projectcalico.org/BGPPeer: 1 object of this kind is not imported
ERROR: IPAddressPool wrong: spec.addresses: 192.0.2.9-192.0.2.1: expected the lower address first, as in 192.0.2.1-192.0.2.9
ERROR: IPAddressPool wrong: spec.addresses: example.com: expected a prefix such as 10.0.0.0/24 or 2001:db8::/64
`,
  },
]);
