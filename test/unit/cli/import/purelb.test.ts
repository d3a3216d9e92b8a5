import { PURELB } from '../../../../src/cli/import/purelb.ts';
import { testImports } from './support/imports.ts';

testImports(PURELB, [
  {
    title: 'the simplest configuration',
    input: `
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata:
  name: default
  namespace: purelb-system
spec:
  local:
    v4pools:
    - subnet: 192.0.2.0/24
      pool: 192.0.2.240-192.0.2.250
      aggregation: default
---
apiVersion: purelb.io/v2
kind: LBNodeAgent
metadata:
  name: default
  namespace: purelb-system
spec:
  local:
    localInterface: default
    dummyInterface: kube-lb0
`,
    toml: `
# ServiceGroup default
[[pool]]
name = "default"
addresses = ["192.0.2.240-192.0.2.250"]
`,
    leftovers: `

`,
  },
  {
    title: 'one with everything',
    input: `
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata: {name: default}
spec:
  namespaces: [crm]
  remote:
    multiPool: true
    v4pools:
    - {subnet: 203.0.113.0/24, pool: 203.0.113.0/25, aggregation: default}
    - {subnet: 198.51.100.0/25, pool: 198.51.100.1-198.51.100.9, aggregation: /25}
    v6pool: {subnet: "2001:db8::/64", pool: "2001:db8::1-2001:db8::ff", aggregation: /128}
---
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata: {name: shop-routed}
spec:
  namespaces: [shop]
  remote:
    balancePools: true
    v4pools:
    - {subnet: 10.9.0.0/24, pool: 10.9.0.0/28, aggregation: /32}
    - {subnet: 10.9.1.0/24, pool: 10.9.1.0/28, aggregation: /32}
---
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata: {name: shop}
spec:
  namespaces: [shop]
  namespaceDefault: true
  enforceNamespaces: true
  local:
    skipIPv6DAD: true
    v4pool: {subnet: 192.0.2.0/24, pool: 192.0.2.9-192.0.2.10}
---
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata: {name: wiki}
spec:
  namespaces: [wiki]
  local:
    v4pool: {subnet: 192.0.2.0/24, pool: 192.0.2.19-192.0.2.20}
---
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata: {name: on-request}
spec:
  local:
    v4pool: {subnet: 192.0.2.0/24, pool: 192.0.2.29-192.0.2.30}
---
apiVersion: purelb.io/v2
kind: LBNodeAgent
metadata: {name: default}
spec:
  local:
    localInterface: ^eth[12]$
    interfaces: [bond0]
    dummyInterface: lb0
    garpConfig: {enabled: true}
---
apiVersion: bgp.purelb.io/v1
kind: BGPConfiguration
metadata: {name: default}
spec:
  global: {asn: 65000, routerID: "\${NODE_IP}", listenPort: 179, families: [ipv4-unicast]}
  netlinkImport: {enabled: true, interfaceList: [lb0]}
  neighbors:
  - config:
      neighborAddress: 10.0.0.1
      peerAsn: 65001
      description: TOR switch
      authPasswordSecretRef: {name: bgp, key: password}
    timers: {config: {holdTime: 30, keepaliveInterval: 10, connectRetry: 5}}
    nodeSelector: {matchLabels: {subnet: a}}
    afiSafis: [{family: ipv4-unicast, enabled: true}, {family: ipv6-unicast, enabled: true}]
  - config: {neighborAddress: "2001:db8:1::1", peerAsn: 65001, localAsn: 65009}
    transport: {passiveMode: true, localAddress: "2001:db8:1::9"}
`,
    toml: `
[local]
interfaces = ["eth1", "eth2", "bond0"]

[virtual]
interface = "lb0"

# ServiceGroup shop
[[pool]]
name = "shop"
addresses = ["192.0.2.9-192.0.2.10"]
namespaces = ["shop"]
confine = true

# ServiceGroup default
[[pool]]
name = "default"
addresses = ["203.0.113.0/25", "198.51.100.1-198.51.100.9", "2001:db8::1-2001:db8::ff"]
multi = true
[pool.aggregate]
v4 = 25

# ServiceGroup shop-routed
[[pool]]
name = "shop-routed"
addresses = ["10.9.0.0/28", "10.9.1.0/28"]
auto_assign = false
namespaces = ["shop"]
order = "balanced"

# ServiceGroup wiki
[[pool]]
name = "wiki"
addresses = ["192.0.2.19-192.0.2.20"]
namespaces = ["wiki"]

# ServiceGroup on-request
[[pool]]
name = "on-request"
addresses = ["192.0.2.29-192.0.2.30"]
auto_assign = false

[bgp]
asn = 65000

# BGPConfiguration default, neighbour 10.0.0.1
[[bgp.peer]]
address = "10.0.0.1"
asn = 65001
password_file = "/etc/lbd/10.0.0.1.password"
hold_time = "30s"
node_selector = "subnet=a"

# BGPConfiguration default, neighbour 2001:db8:1::1
[[bgp.peer]]
address = "2001:db8:1::1"
asn = 65001
source = "2001:db8:1::9"
local_asn = 65009

# Each remote ServiceGroup
[[bgp.advertise]]
pools = ["default"]
peers = ["2001:db8:1::1"]
family = "v4"
withhold = true

# Each remote ServiceGroup
[[bgp.advertise]]
pools = ["default"]

# Each remote ServiceGroup
[[bgp.advertise]]
pools = ["shop-routed"]
peers = ["10.0.0.1"]

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
ServiceGroup default: spec.namespaces: left out, because Services of all other namespaces get addresses of this group, too
ServiceGroup shop: spec.local.skipIPv6DAD: lbd has no equivalent
LBNodeAgent default: spec.local.garpConfig: lbd has no equivalent
BGPConfiguration default: spec.global.routerID: lbd chooses one for each host; to set it, write "bgp.router_id" in a file in /etc/lbd.d on that host
BGPConfiguration default: spec.neighbors[0].timers.config.connectRetry: lbd has no equivalent
BGPConfiguration default: not imported, because lbd needs no such setting: spec.global.families, spec.neighbors[0].timers.config.keepaliveInterval
Each remote ServiceGroup: IPv4 routes are withheld from 2001:db8:1::1, which had only the other address family
WARNING: ServiceGroup default: spec.remote.v4pools[0].aggregation: an lbd pool has one prefix length for v4: the longest of its ranges
WARNING: ServiceGroup wiki: spec.namespaces: in PureLB, Services of other namespaces could request this group; in lbd they cannot
WARNING: BGPConfiguration default: spec.global.listenPort: lbd connects and never listens: the router must accept the connection
WARNING: BGPConfiguration default: spec.neighbors[0].config.authPasswordSecretRef: before you start lbd, write the password to /etc/lbd/10.0.0.1.password on every host, for root and the group lbd (mode 0640)
WARNING: BGPConfiguration default: spec.neighbors[1].transport.passiveMode: lbd connects and never listens: the router must accept the connection
WARNING: PureLB: lbd cannot add routed VIPs to a link that PureLB created: right after the switch, run "ip link delete lb0" on every node
`,
  },
  {
    title: 'resources of v1',
    input: `
apiVersion: purelb.io/v1
kind: ServiceGroup
metadata: {name: default}
spec:
  local: {subnet: 192.0.2.0/24, pool: 192.0.2.200-192.0.2.201, aggregation: default}
---
apiVersion: purelb.io/v1
kind: ServiceGroup
metadata: {name: both}
spec:
  local:
    v4pool: {subnet: 198.51.100.0/24, pool: 198.51.100.0/24, aggregation: /24}
    v6pool: {subnet: "2001:db8::/64", pool: "2001:db8::/120", aggregation: /128}
---
apiVersion: purelb.io/v1
kind: LBNodeAgent
metadata: {name: default}
spec:
  local: {localint: eth0, extlbint: kube-lb0, sendgarp: true}
`,
    toml: `
[local]
interfaces = ["eth0"]

# ServiceGroup default
[[pool]]
name = "default"
addresses = ["192.0.2.200-192.0.2.201"]

# ServiceGroup both
[[pool]]
name = "both"
addresses = ["198.51.100.0/24", "2001:db8::/120"]
auto_assign = false
[pool.aggregate]
v4 = 24
`,
    leftovers: `
LBNodeAgent default: not imported, because lbd needs no such setting: spec.local.sendgarp
`,
  },
  {
    title: 'agents for some nodes, and a neighbour with an export policy',
    input: `
apiVersion: v1
kind: List
items:
- {apiVersion: purelb.io/v2, kind: ServiceGroup, metadata: {name: default}, spec: {local: {v4pool: {pool: 192.0.2.0/28}}}}
- {apiVersion: purelb.io/v2, kind: ServiceGroup, metadata: {name: far}, spec: {remote: {v4pool: {pool: 203.0.113.0/28}}}}
- apiVersion: purelb.io/v2
  kind: LBNodeAgent
  metadata: {name: a}
  spec: {nodeSelector: {matchLabels: {edge: a}}, local: {localInterface: eth1}}
- apiVersion: purelb.io/v2
  kind: LBNodeAgent
  metadata: {name: b}
  spec: {nodeSelector: {matchLabels: {nic: two}}, local: {localInterface: eth2}}
- apiVersion: purelb.io/v2
  kind: LBNodeAgent
  metadata: {name: c}
  spec: {nodeSelector: {matchLabels: {edge: c}}, local: {localInterface: eth1}}
- apiVersion: bgp.purelb.io/v1
  kind: BGPConfiguration
  metadata: {name: default}
  spec:
    global: {asn: 65000}
    netlinkImport: {enabled: true, interfaceList: ["kube-*"]}
    neighbors:
    - {config: {neighborAddress: 10.0.0.1, peerAsn: 65001}}
    - {config: {neighborAddress: 10.0.0.2, peerAsn: 65002}, applyPolicy: {exportPolicy: [private]}}
`,
    toml: `
[local]
interfaces = ["eth1"]

# ServiceGroup default
[[pool]]
name = "default"
addresses = ["192.0.2.0/28"]
node_selector = ["edge=a", "edge=c,nic notin (two)"]

# ServiceGroup far
[[pool]]
name = "far"
addresses = ["203.0.113.0/28"]
auto_assign = false
node_selector = ["edge=a", "nic=two", "edge=c"]

[bgp]
asn = 65000

# BGPConfiguration default, neighbour 10.0.0.1
[[bgp.peer]]
address = "10.0.0.1"
asn = 65001

# BGPConfiguration default, neighbour 10.0.0.2
[[bgp.peer]]
address = "10.0.0.2"
asn = 65002
node_selector = "lbd.io/none,!lbd.io/none"

# Each remote ServiceGroup
[[bgp.advertise]]
pools = ["far"]

# Nothing else was advertised.
[[bgp.advertise]]
withhold = true
`,
    leftovers: `
WARNING: LBNodeAgent b: left out for local groups: its nodes have other interfaces, which lbd sets by name: add the Nodes to the input
WARNING: BGPConfiguration default: spec.netlinkImport.interfaceList: lbd advertises only VIPs, so the routes of other interfaces end with PureLB
WARNING: BGPConfiguration default: spec.neighbors[1].applyPolicy: lbd has no equivalent
WARNING: BGPConfiguration default, neighbour 10.0.0.2: no node uses this peer, because a field that is not imported may restrict it. To use it, delete "node_selector"
WARNING: PureLB: lbd cannot add routed VIPs to a link that PureLB created: right after the switch, run "ip link delete kube-lb0" on every node
`,
  },
  {
    title: 'nothing that lbd can use',
    input: `
apiVersion: purelb.io/v1
kind: ServiceGroup
metadata: {name: default}
spec:
  netbox: {url: "http://netbox.example.com", tenant: k8s, aggregation: /32}
---
apiVersion: purelb.io/v2
kind: ServiceGroup
metadata: {name: external}
spec:
  external: {provider: my-ipam, announce: local}
---
apiVersion: purelb.io/v2
kind: LBNodeAgent
metadata: {name: default}
spec:
  nodeSelector: {matchLabels: {two-nics: "true"}}
`,
    toml: `

`,
    leftovers: `
LBNodeAgent default: spec.local: left out, because PureLB skips an agent without it
WARNING: ServiceGroup default: spec.netbox: external IPAM is not imported: see [[ipam]]
WARNING: ServiceGroup external: spec.external: external IPAM is not imported: see [[ipam]]
`,
  },
]);
