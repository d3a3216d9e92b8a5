/*
 * Translates Services in tc, as Cilium's kube-proxy replacement does in its mode `snat`:
 *
 *   request for a local pod    DNAT, then the kernel routes it. The reply is translated on the pod's link, and bypasses netfilter
 *     with BPF host routing    DNAT, then straight to the pod
 *   request for a remote pod   DNAT and SNAT, then straight out of a NIC. Neither it nor the reply passes netfilter
 *   request for port 443       only a mark, which the rules of envoy.ts follow
 *   request without a backend  only a mark, for which a rule of cilium-node.ts sends Cilium's ICMP error
 *
 * Any unknown packet chooses a pod, also in the middle of a connection. ICMP errors are not translated. No later tc program sees a
 * packet. The same code runs on egress and on the pod's link, with an empty map of Services.
 * datapath-program.ts fills the maps.
 */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/pkt_cls.h>

#define INLINE static inline __attribute__((always_inline))
#define MAP(index) ({ void *map; asm("ld_pseudo %0, %1, %2" : "=r"(map) : "i"(BPF_PSEUDO_MAP_IDX), "i"(index)); map; })
#define SERVICES MAP(0)
#define REQUESTS MAP(1)
#define REPLIES MAP(2)

#define NETWORK_16 __builtin_bswap16
#define SERVICE_PORT 80
#define ENVOY_SERVICE_PORT 443
#define ENVOY_MARK 0x983a0200
#define REJECT_MARK 0x7e7ec700
#define POD_PORT 8080
#define MAX_BACKENDS 8
#define MAX_PORT_ATTEMPTS 8
#define TCP_SYN 2

static void *(*const lookup)(void *, const void *) = (void *)BPF_FUNC_map_lookup_elem;
static long (*const update)(void *, const void *, const void *, __u64) = (void *)BPF_FUNC_map_update_elem;
static __u32 (*const random_u32)(void) = (void *)BPF_FUNC_get_prandom_u32;
static long (*const load)(void *, __u32, void *, __u32) = (void *)BPF_FUNC_skb_load_bytes;
static long (*const store)(void *, __u32, const void *, __u32, __u64) = (void *)BPF_FUNC_skb_store_bytes;
static long (*const sum_difference)(const void *, __u32, const void *, __u32, __u32) = (void *)BPF_FUNC_csum_diff;
static long (*const fix_l3_sum)(void *, __u32, __u64, __u64, __u64) = (void *)BPF_FUNC_l3_csum_replace;
static long (*const fix_l4_sum)(void *, __u32, __u64, __u64, __u64) = (void *)BPF_FUNC_l4_csum_replace;
static long (*const route_out_of)(__u32, void *, int, __u64) = (void *)BPF_FUNC_redirect_neigh;

/* An IPv4 address is followed by zeros. */
struct address {
  __u32 words[4];
};

struct tuple {
  struct address source, destination;
  __u16 source_port, destination_port;
  __u32 protocol;
};

struct translation {
  struct tuple to;
  /* 0 gives the packet to the kernel's stack. */
  __u32 nic;
};

struct backend {
  /* `snat_source` is zero for a local pod. */
  struct address pod, snat_source;
  __u32 nic;
};

struct service {
  struct address source_range, source_mask;
  __u32 selects_by_port, count;
  struct backend backends[MAX_BACKENDS];
};

/* Offsets in the frame. */
struct layout {
  __u32 source, address_bytes, protocol, ports;
};

INLINE struct tuple reversed(const struct tuple *of) {
  return (struct tuple){of->destination, of->source, of->destination_port, of->source_port, of->protocol};
}

INLINE int admits(const struct service *service, const struct address *client) {
  for (int at = 0; at < 4; at++)
    if ((client->words[at] & service->source_mask.words[at]) != service->source_range.words[at]) return 0;
  return 1;
}

INLINE int is_ready(const struct service *service, const struct address *pod) {
  for (int index = 0; index < MAX_BACKENDS; index++) {
    __u32 difference = 0;
    for (int at = 0; at < 4; at++) difference |= pod->words[at] ^ service->backends[index].pod.words[at];
    if (difference == 0) return 1;
  }
  return 0;
}

/* Chooses a pod and a free source port, and records both directions. Replies leave by the NIC of the request. */
INLINE struct translation *connect(const struct service *service, const struct tuple *packet, __u32 nic) {
  const __u32 draw = service->selects_by_port ? NETWORK_16(packet->source_port) : random_u32();
  const struct backend *backend = &service->backends[draw % service->count % MAX_BACKENDS];
  struct translation request = {*packet, backend->nic};
  const struct translation reply = {reversed(packet), nic};
  request.to.destination = backend->pod;
  request.to.destination_port = NETWORK_16(POD_PORT);
  if (backend->snat_source.words[0] != 0) request.to.source = backend->snat_source;
  for (int attempt = 0; attempt < MAX_PORT_ATTEMPTS; attempt++) {
    const struct tuple expected = reversed(&request.to);
    if (update(REPLIES, &expected, &reply, BPF_NOEXIST) == 0) {
      update(REQUESTS, packet, &request, BPF_ANY);
      return lookup(REQUESTS, packet);
    }
    request.to.source_port = random_u32() | NETWORK_16(0x8000);
  }
  return 0;
}

INLINE int translate(struct __sk_buff *skb, struct layout at, const struct tuple *from, const struct translation *by) {
  const struct tuple *to = &by->to;
  const int is_tcp = from->protocol == IPPROTO_TCP;
  const __u32 l4_sum = at.ports + (is_tcp ? 16 : 6), flags = is_tcp ? 0 : BPF_F_MARK_MANGLED_0;
  const long of_addresses = sum_difference(from, 2 * sizeof from->source, to, 2 * sizeof to->source, 0);
  if (at.address_bytes == 4) fix_l3_sum(skb, ETH_HLEN + 10, 0, of_addresses, 0);
  fix_l4_sum(skb, l4_sum, 0, of_addresses, flags | BPF_F_PSEUDO_HDR);
  fix_l4_sum(skb, l4_sum, 0, sum_difference(&from->source_port, 4, &to->source_port, 4, 0), flags);
  store(skb, at.source, &to->source, at.address_bytes, 0);
  store(skb, at.source + at.address_bytes, &to->destination, at.address_bytes, 0);
  store(skb, at.ports, &to->source_port, 4, 0);
  return by->nic == 0 ? TC_ACT_OK : route_out_of(by->nic, 0, 0, 0);
}

int datapath(struct __sk_buff *skb) {
  /* Cilium lets a packet with flags in tc_index skip network policies. Dropping it makes any lab fail in which lbd leaves one there. */
  if (skb->tc_index != 0) return TC_ACT_SHOT;
  skb->tc_classid = 0;
  const int is_v4 = skb->protocol == NETWORK_16(ETH_P_IP);
  if (!is_v4 && skb->protocol != NETWORK_16(ETH_P_IPV6)) return TC_ACT_OK;
  const struct layout at = is_v4 ? (struct layout){ETH_HLEN + 12, 4, ETH_HLEN + 9, ETH_HLEN + 20}
                                 : (struct layout){ETH_HLEN + 8, 16, ETH_HLEN + 6, ETH_HLEN + 40};
  struct tuple packet = {};
  __u8 tcp_flags = 0;
  load(skb, at.protocol, &packet.protocol, 1);
  if (packet.protocol == IPPROTO_TCP) load(skb, at.ports + 13, &tcp_flags, 1);
  else if (packet.protocol != IPPROTO_UDP) return TC_ACT_OK;
  load(skb, at.source, &packet.source, at.address_bytes);
  load(skb, at.source + at.address_bytes, &packet.destination, at.address_bytes);
  load(skb, at.ports, &packet.source_port, 4);

  const struct service *service = lookup(SERVICES, &packet.destination);
  const struct translation *known;
  if (service != 0 && packet.destination_port == NETWORK_16(ENVOY_SERVICE_PORT)) skb->mark = ENVOY_MARK;
  if (service == 0 || packet.destination_port != NETWORK_16(SERVICE_PORT)) {
    known = lookup(REPLIES, &packet);
    if (known == 0) return TC_ACT_OK;
  } else {
    if (!admits(service, &packet.source)) return TC_ACT_SHOT;
    known = lookup(REQUESTS, &packet);
    /* A pod that is no longer ready keeps its connections, but a SYN chooses again. */
    if (known == 0 || ((tcp_flags & TCP_SYN) && !is_ready(service, &known->to.destination))) {
      if (service->count == 0) {
        skb->mark = REJECT_MARK;
        return TC_ACT_OK;
      }
      known = connect(service, &packet, skb->ifindex);
    }
    if (known == 0) return TC_ACT_SHOT;
  }
  return translate(skb, at, &packet, known);
}
