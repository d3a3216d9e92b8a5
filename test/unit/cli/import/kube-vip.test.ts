import { KUBE_VIP } from '../../../../src/cli/import/kube-vip.ts';
import { testImports } from './support/imports.ts';

testImports(KUBE_VIP, [
  {
    title: 'Services with annotations that lbd does not implement',
    input: `
apiVersion: v1
kind: List
items:
- {kind: ConfigMap, metadata: {name: kubevip}, data: {range-global: 192.0.2.200-192.0.2.210}}
- {kind: Service, metadata: {name: web, namespace: shop, annotations: {kube-vip.io/egress: "true"}}}
- kind: Service
  metadata:
    name: mail
    namespace: shop
    annotations: {kube-vip.io/egress: "true", kube-vip.io/egress-destination-ports: "tcp:25"}
`,
    toml: `
# ConfigMap kubevip, range-global
[[pool]]
name = "global"
addresses = ["192.0.2.200-192.0.2.210"]
layer2 = true
`,
    leftovers: `
Service: 2 objects of this kind are not imported
WARNING: ConfigMap kubevip, range-global: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
WARNING: Service shop/mail: metadata.annotations: lbd ignores kube-vip.io/egress-destination-ports: the egress IP applies to all traffic, except to the networks in [egress] inside
`,
  },
  {
    title: 'the simplest configuration',
    input: `
apiVersion: v1
kind: ConfigMap
metadata:
  name: kubevip
  namespace: kube-system
data:
  range-global: 192.0.2.200-192.0.2.210
`,
    toml: `
# ConfigMap kubevip, range-global
[[pool]]
name = "global"
addresses = ["192.0.2.200-192.0.2.210"]
layer2 = true
`,
    leftovers: `
WARNING: ConfigMap kubevip, range-global: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
`,
  },
  {
    title: 'one with everything',
    input: `
apiVersion: v1
kind: ConfigMap
metadata: {name: kubevip, namespace: kube-system}
data:
  cidr-global: 192.0.2.0/24,2001:db8::10/124,
  cidr-shop: 192.0.2.208/29,192.0.2.208/30
  range-shop: 10.0.0.1-10.0.0.2
  range-crm: 198.51.100.10-198.51.100.20
  cidr-lab: 0.0.0.0/32
  interface-global: eth0
  interface-shop: eth1
  interface-wiki: eth2
  allow-share-global: "true"
  allow-share-shop: "false"
  skip-end-ips-in-cidr: "true"
  search-order: desc
`,
    toml: `
# ConfigMap kubevip, cidr-global
[[pool]]
name = "global"
addresses = ["192.0.2.0-192.0.2.207", "192.0.2.216-192.0.2.255", "2001:db8::10/124"]
exclude = ["192.0.2.0", "192.0.2.255"]
avoid_buggy_ips = true
namespace_selector = "kubernetes.io/metadata.name notin (shop,lab,wiki)"
layer2 = true
interfaces = ["eth0"]

# ConfigMap kubevip, cidr-shop
[[pool]]
name = "shop"
addresses = ["192.0.2.208/29"]
exclude = ["192.0.2.208", "192.0.2.215"]
namespaces = ["shop"]
confine = true
layer2 = true
interfaces = ["eth1"]

# ConfigMap kubevip, range-crm
[[pool]]
name = "crm"
addresses = ["198.51.100.10-198.51.100.20"]
auto_assign = false
namespaces = ["crm"]
layer2 = true
interfaces = ["eth0"]
`,
    leftovers: `
ConfigMap kubevip: data.range-shop: kube-vip did not allocate these addresses, because cidr-shop takes precedence
ConfigMap kubevip: data.range-crm: kube-vip did not allocate these addresses, because cidr-global takes precedence; neither does lbd
ConfigMap kubevip: data.search-order: lbd has no equivalent
WARNING: ConfigMap kubevip: data.cidr-lab: these addresses come from DHCP: add a [[pool]] with the range of the DHCP server and ipam = "dhcp". lbd requests leases with other MACs, so the VIPs may change
WARNING: ConfigMap kubevip: data.interface-wiki: in lbd an interface belongs to a pool, and this namespace has none of its own: it gets no new VIPs
WARNING: ConfigMap kubevip: data.allow-share-global: in lbd, Services share a VIP when they have the same annotation lbd.io/sharing-key: add it to those that share one before you start lbd
WARNING: ConfigMap kubevip, cidr-global: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
WARNING: ConfigMap kubevip, cidr-global: some of its addresses are in another pool, which keeps them
WARNING: ConfigMap kubevip, cidr-shop: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
WARNING: ConfigMap kubevip, range-crm: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
`,
  },
  {
    title: 'values without quotes, in a ConfigMap of another name',
    input: `
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-vip, namespace: kube-system}
data:
  allow-share-plunder: false
  allow-share-default: true
  cidr-default: 192.0.2.200/29
  cidr-plunder: 192.0.2.208/29
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-root-ca.crt, namespace: kube-system}
data: {ca.crt: none}
`,
    toml: `
# ConfigMap kube-vip, cidr-default
[[pool]]
name = "default"
addresses = ["192.0.2.200/29"]
namespaces = ["default"]
confine = true
layer2 = true

# ConfigMap kube-vip, cidr-plunder
[[pool]]
name = "plunder"
addresses = ["192.0.2.208/29"]
namespaces = ["plunder"]
confine = true
layer2 = true
`,
    leftovers: `
WARNING: ConfigMap kube-vip: data.allow-share-default: in lbd, Services share a VIP when they have the same annotation lbd.io/sharing-key: add it to those that share one before you start lbd
WARNING: ConfigMap kube-vip, cidr-default: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
WARNING: ConfigMap kube-vip, cidr-plunder: the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer
WARNING: ConfigMap: 1 object of this kind is not imported
`,
  },
  {
    title: 'nothing that lbd can use',
    input: `
apiVersion: v1
kind: ConfigMap
metadata: {name: kubevip, namespace: kube-system}
data:
  cidr-global: 0.0.0.0/32
`,
    toml: `

`,
    leftovers: `
WARNING: ConfigMap kubevip: data.cidr-global: these addresses come from DHCP: add a [[pool]] with the range of the DHCP server and ipam = "dhcp". lbd requests leases with other MACs, so the VIPs may change
`,
  },
]);
