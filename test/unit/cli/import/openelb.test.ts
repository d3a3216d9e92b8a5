import { OPENELB } from '../../../../src/cli/import/openelb.ts';
import { testImports } from './support/imports.ts';

testImports(OPENELB, [
  {
    title: 'the simplest configuration',
    input: `
apiVersion: network.kubesphere.io/v1alpha2
kind: Eip
metadata:
  name: eip-pool
  annotations:
    eip.openelb.kubesphere.io/is-default-eip: "true"
spec:
  address: 192.0.2.91-192.0.2.100
  protocol: layer2
  interface: eth0
  priority: 3
  disable: false
status:
  occupied: false
  usage: 1
  used: {"192.0.2.91": default/web}
`,
    toml: `
# Eip eip-pool
[[pool]]
name = "eip-pool"
addresses = ["192.0.2.91-192.0.2.100"]
layer2 = true
interfaces = ["eth0"]
`,
    leftovers: `

`,
  },
  {
    title: 'one with everything',
    input: `
apiVersion: network.kubesphere.io/v1alpha2
kind: Eip
metadata: {name: on-request}
spec: {address: 198.51.100.0/24}
---
apiVersion: network.kubesphere.io/v1alpha2
kind: Eip
metadata: {name: second}
spec:
  address: 192.0.2.9
  protocol: layer2
  interface: can_reach:192.0.2.1
  priority: 5
  namespaceSelector: {kubesphere.io/workspace: sales, env: prod}
  usingKnownIPs: true
---
apiVersion: network.kubesphere.io/v1alpha2
kind: Eip
metadata: {name: first}
spec: {address: 192.0.2.10, protocol: vip, priority: 1, namespaces: [shop], disable: true}
---
apiVersion: network.kubesphere.io/v1alpha2
kind: Eip
metadata:
  name: default
  annotations: {eip.openelb.kubesphere.io/is-default-eip: "true"}
spec: {address: 192.0.2.16/28, protocol: layer2, interface: eth0, priority: 9, namespaces: [crm]}
---
apiVersion: network.kubesphere.io/v1alpha2
kind: BgpConf
metadata: {name: default}
spec: {as: 50000, listenPort: 17900, routerId: 192.0.2.2}
---
apiVersion: network.kubesphere.io/v1alpha2
kind: BgpPeer
metadata: {name: leaf1}
spec:
  conf: {peerAs: 50001, neighborAddress: 10.0.0.5, authPassword: not to be printed}
  timers: {config: {holdTime: "30", keepaliveInterval: "10"}}
  transport: {remotePort: 1790, mtuDiscovery: true}
  afiSafis: [{config: {family: {afi: AFI_IP, safi: SAFI_UNICAST}, enabled: true}, addPaths: {config: {sendMax: 10}}}]
  nodeSelector: {matchLabels: {openelb.kubesphere.io/rack: leaf1}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-1, labels: {openelb.kubesphere.io/rack: leaf1}}
---
apiVersion: v1
kind: Node
metadata: {name: worker-2, labels: {openelb.kubesphere.io/rack: leaf2}}
`,
    toml: `
# Eip on-request
[[pool]]
name = "on-request"
addresses = ["198.51.100.0/24"]
auto_assign = false

# Eip first
[[pool]]
name = "first"
addresses = ["192.0.2.10"]
auto_assign = false
namespaces = ["shop"]
service_selector = "lbd.io/none,!lbd.io/none"
layer2 = true

# Eip second
[[pool]]
name = "second"
addresses = ["192.0.2.9"]
namespace_selector = "kubesphere.io/workspace=sales,env=prod"
layer2 = true
interfaces = ["192.0.0.0/16"]

# Eip default
[[pool]]
name = "default"
addresses = ["192.0.2.16/28"]
layer2 = true
interfaces = ["eth0"]

[bgp]
asn = 50000

# BgpPeer leaf1
[[bgp.peer]]
name = "leaf1"
address = "10.0.0.5"
port = 1790
asn = 50001
password_file = "/etc/lbd/leaf1.password"
hold_time = "30s"
node_selector = "openelb.kubesphere.io/rack=leaf1"

# Each Eip with protocol bgp
[[bgp.advertise]]
pools = ["on-request"]

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
Eip second: spec.usingKnownIPs: lbd has no equivalent
Eip first: spec.disable: "service_selector" matches no Service, so existing Services keep their VIPs and new ones get none
Eip default: spec.namespaces: left out, because this is the default Eip: Services of all other namespaces get its addresses, too
BgpConf default: spec.routerId: lbd chooses one for each host; to set it, write "bgp.router_id" in a file in /etc/lbd.d on that host
BgpPeer leaf1: not imported, because lbd needs no such setting: spec.timers.config.keepaliveInterval, spec.afiSafis[0].addPaths
WARNING: Eip second: spec.namespaceSelector: in OpenELB, Services of other namespaces could request this Eip; in lbd they cannot
WARNING: Eip second: spec.interface: lbd does not look up the route to 192.0.2.1, and uses a NIC with a subnet in 192.0.0.0/16: if that is wrong, set "interfaces"
WARNING: Eip first: spec.namespaces: in OpenELB, Services of other namespaces could request this Eip; in lbd they cannot
WARNING: BgpConf default: spec.listenPort: lbd connects and never listens: the router must accept the connection
WARNING: BgpPeer leaf1: spec.transport.mtuDiscovery: lbd has no equivalent
WARNING: BgpPeer leaf1: spec.conf.authPassword: before you start lbd, write the password to /etc/lbd/leaf1.password on every host, for root and the group lbd (mode 0640)
WARNING: BgpPeer leaf1: the router needs every node as a neighbour, and "node_selector" must not omit any that should get traffic: OpenELB advertised other nodes as next hops, but each lbd host advertises only itself
`,
  },
  {
    title: 'resources of Porter, without a default Eip',
    input: `
apiVersion: network.kubesphere.io/v1alpha1
kind: Eip
metadata: {name: eip-sample}
spec: {address: 198.51.100.0-198.51.100.9, protocol: bgp}
---
apiVersion: network.kubesphere.io/v1alpha1
kind: BgpPeer
metadata: {name: peer}
spec: {conf: {peerAs: 50001, neighborAddress: 10.0.0.5}}
`,
    toml: `
# Eip eip-sample
[[pool]]
name = "eip-sample"
addresses = ["198.51.100.0-198.51.100.9"]
auto_assign = false
node_selector = "lbd.io/none,!lbd.io/none"
`,
    leftovers: `
WARNING: Eip eip-sample: no node serves this pool, because no imported advertisement announces it. To serve it, delete "node_selector". Outside the hosts' subnets, also set layer2 = true, or add [bgp] with a peer
WARNING: BgpPeer peer: spec.conf.localAs: import the BgpConf, too: without an ASN this peer is left out
WARNING: Eip: no Eip has the annotation eip.openelb.kubesphere.io/is-default-eip: lbd allocates VIPs only to Services that request a pool
`,
  },
  {
    title: 'a routing policy, which lbd cannot follow',
    input: `
apiVersion: network.kubesphere.io/v1alpha2
kind: BgpConf
metadata: {name: default}
spec: {as: 50000, policy: filters}
---
apiVersion: network.kubesphere.io/v1alpha2
kind: BgpPeer
metadata: {name: leaf}
spec: {conf: {peerAs: 50001, neighborAddress: 10.0.0.5}, nodeSelector: {matchLabels: {rack: r1}}}
`,
    toml: `
[bgp]
asn = 50000

# BgpPeer leaf
[[bgp.peer]]
name = "leaf"
address = "10.0.0.5"
asn = 50001
node_selector = "lbd.io/none,!lbd.io/none"

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
WARNING: BgpConf default: spec.policy: lbd has no equivalent
WARNING: BgpPeer leaf: the router needs every node as a neighbour, and "node_selector" must not omit any that should get traffic: OpenELB advertised other nodes as next hops, but each lbd host advertises only itself
WARNING: BgpPeer leaf: no node uses this peer, because a field that is not imported may restrict it. To use it, set node_selector = "rack=r1"
`,
  },
  {
    title: 'nothing that lbd can use',
    input: `
apiVersion: network.kubesphere.io/v1alpha2
kind: Eip
metadata: {name: empty}
spec: {protocol: layer2, interface: eth0}
---
apiVersion: network.kubesphere.io/v1alpha2
kind: BgpConf
metadata: {name: ignored-by-openelb}
spec: {as: 50000}
`,
    toml: `

`,
    leftovers: `
BgpConf ignored-by-openelb: spec.as: left out, because OpenELB uses only the BgpConf named "default"
WARNING: Eip empty: spec.address: expected addresses, got none
`,
  },
]);
