/*
 * The gate runs on a NIC in front of Cilium's program, and chooses a path for each TCP connection to a Service port (ADR 27):
 *
 *   CILIUM      Cilium serves it. This is the default, also for every packet that the gate cannot parse.
 *   FORWARDED   It began on another host. The kernel's stack gets it, and the table `lbd` or `lbd-ring` forwards it.
 *   REDIRECTED  It began while a node was dead. The stack gets it, and the table `lbd-dead-nodes` chooses a pod.
 *
 * A connection moves through three maps, so that a flood can evict only entries of its own kind:
 *
 *   SYN -> HANDSHAKES --next packet--> ESTABLISHED --FIN or RST--> TRANSIENT
 *   unknown packet -> TRANSIENT --next packet, unless FORWARDED--> ESTABLISHED
 *
 * A second program, `replies`, runs on egress. It only observes the server's SYN-ACK, FIN and RST.
 *
 * Both also note for each port whether its clients are answered, as observer-table.ts does beside kube-proxy.
 *
 * gate-maps.ts has the same maps, layouts and constants. Run "make ebpf" after a change. The program is loaded without CAP_PERFMON, so
 * the verifier accepts no uninitialised stack memory.
 */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <stdbool.h>

enum map {
  CLOCKS, PORTS, SOURCES, MOVED_VIPS, REDIRECTS, HANDSHAKES, ESTABLISHED, TRANSIENT, CLIENTS,
  RING_PORTS, RING_NICS, RING_COUNTS, UNANSWERED, ANSWERED, PROBED, ATTEMPTS
};
/* The counters of RING_COUNTS, for the packets that the table `lbd-ring` does not get. */
enum outcome { DELIVERED, UNKNOWN, LIMITED };
enum path { CILIUM, FORWARDED, REDIRECTED };
/* The entries of CLOCKS, in seconds. The helper advances NOW, and resets OVERFLOWED_AT to 0. */
enum clock { NOW, OVERFLOWED_AT };
/* The flags of PORTS: whose unknown packets cannot belong to a connection that is older than the gate. */
enum { FORWARDS_FROM_CLIENTS = 1, FORWARDS_FROM_HOSTS = 2 };
/* The flags of RING_NICS. */
enum { IS_DELAYED = 1, IS_JOINING = 2 };
enum { TCP_FIN = 0x01, TCP_SYN = 0x02, TCP_RST = 0x04, TCP_ACK = 0x10 };
/* TCX_NEXT and TCX_PASS, which the headers of Linux 6.1 lack. */
enum { TO_CILIUM = -1, TO_STACK = 0 };

/* As in passing-rules.ts. */
#define MAX_FORWARDED_TTL 15
#define MIN_FORWARDED_TTL 8
#define RETURNED_TTL 6
/* As in ring-table.ts. */
#define BELOW_RING_TTL 128
#define HOME_TTL 160
#define MAX_RING_HOSTS 16
#define MAX_UNKNOWN_PER_S 5000
#define FLOOD_PAUSE_MS 1000
/* As in observer.ts. */
#define UNANSWERED_MS 10000
#define QUIET_MS 200
/* As in guard-table.ts. */
#define REDIRECT_MARK 0x4000
/* A port's credit runs out if fewer than four in five redirected SYNs get an answer, or if 256 are waiting for one. */
#define SYN_COST 4
#define ANSWER_REFUND 5
#define MAX_CREDIT (256 * SYN_COST)
/* Linux gives up retransmitting a SYN after about two minutes. */
#define MAX_HANDSHAKE_S 130
/* How far sequence numbers may stray. They tell a connection from an earlier one with the same ports, which may have had another path. */
#define HANDSHAKE_WINDOW (1u << 17)
#define CLOSING_WINDOW (1u << 23)
#define ESTABLISHED_WINDOW (1u << 27)

#define IP_MORE_FRAGMENTS 0x2000
#define IP_FRAGMENT_OFFSET 0x1fff
#define ICMP_HEADER_BYTES 8
#define TCP_HEADER_WORDS 5
#define NS_PER_MS 1000000ull
#define NS_PER_S (1000 * NS_PER_MS)

#define inlined static inline __attribute__((always_inline))
#define map_at(index)                                                                 \
  ({                                                                                  \
    void *address;                                                                    \
    asm("ld_pseudo %0, %1, %2" : "=r"(address) : "i"(BPF_PSEUDO_MAP_IDX), "i"(index)); \
    address;                                                                          \
  })
#define map_get(map, key) ((void *(*)(void *, const void *))BPF_FUNC_map_lookup_elem)(map_at(map), key)
#define map_delete(map, key) ((long (*)(void *, const void *))BPF_FUNC_map_delete_elem)(map_at(map), key)
#define map_set(map, key, value) \
  (((long (*)(void *, const void *, const void *, __u64))BPF_FUNC_map_update_elem)(map_at(map), key, value, BPF_ANY) == 0)
#define read_bytes(skb, offset, to, length) \
  (((long (*)(void *, __u32, void *, __u32))BPF_FUNC_skb_load_bytes)(skb, offset, to, length) == 0)
#define boot_time_ns() ((__u64 (*)(void))BPF_FUNC_ktime_get_boot_ns)()

/* An IPv4 address fills the first word. */
struct address {
  __u32 words[4];
};

struct service_port {
  struct address vip;
  __be16 port;
  __u16 ip_version;
};

/* The key of a connection. With a `fragment_id` and no ports, the key of a fragmented IPv4 packet. */
struct flow {
  struct service_port service;
  struct address client;
  __be16 client_port, fragment_id;
};

struct connection {
  __u32 sequence, seen_at;
  __u16 path;
  union {
    /* Either side has sent a FIN or RST. */
    bool is_closing;
    /* In HANDSHAKES: the server has sent its SYN-ACK. */
    bool is_answered;
  };
  /* The client has gone on sending after the FIN, as during a download. */
  bool is_half_closed;
};

/*
 * CLIENTS finds an established connection without its VIP. The reply of a local pod may still have the pod's address, because Cilium
 * translates it after `replies`, and lets no later program run.
 */
struct client {
  struct address address;
  __be16 port;
  __u16 ip_version;
};

struct last_request {
  __u32 acknowledgement, seen_at;
  struct service_port service;
};

/* The value of a port in UNANSWERED, ANSWERED and PROBED. */
struct sighting {
  __u32 at_ms, attempts;
};

/* ATTEMPTS finds a client's SYN without its VIP, for the same reason as CLIENTS. */
struct attempt {
  __u32 sequence;
  struct service_port service;
};

/* A port's flood limit, in the times of `boot_time_ns()`. */
struct ring_port {
  /* When the packets that have returned so far would have been used up at the permitted rate. */
  __u64 drained_at;
  __u64 flooded_until;
};

struct ring_counts {
  /* By `enum outcome`. */
  __u64 packets[3];
  __u64 delivered_at;
};

struct ip_header {
  struct address source, destination;
  __u32 end;
  __u16 version, fragment;
  __be16 id;
  __u8 protocol, ttl;
};

struct tcp_header {
  __be16 source, destination;
  __be32 sequence, acknowledgement;
  __u8 length, flags;
};

struct packet {
  struct flow flow;
  __u32 sequence, acknowledgement, nic, now, port_flags;
  __u8 tcp_flags, ttl;
  /* Clients send TCP options, but lbd's probes and most scanners do not. */
  bool has_options;
};

/* ---- connections */

inlined __u32 read_clock(__u32 clock) {
  const __u32 *seconds = map_get(CLOCKS, &clock);
  return seconds ? *seconds : 0;
}

inlined bool is_near(__u32 sequence, __u32 other, __u32 window) {
  return sequence - other + window < 2 * window;
}

inlined bool belongs_to(const struct packet *packet, const struct connection *connection) {
  if (!connection) return false;
  return is_near(packet->sequence, connection->sequence, connection->is_closing ? CLOSING_WINDOW : ESTABLISHED_WINDOW);
}

inlined struct client client_of(const struct flow *flow) {
  return (struct client){flow->client, flow->client_port, flow->service.ip_version};
}

inlined void record_client(const struct packet *packet) {
  const struct client client = client_of(&packet->flow);
  const struct last_request request = {packet->acknowledgement, packet->now, packet->flow.service};
  struct last_request *last = map_get(CLIENTS, &client);
  if (last) *last = request;
  else (void)map_set(CLIENTS, &client, &request);
}

/* A client may use the same port for another Service, whose entry stays. */
inlined void forget_client(const struct flow *flow) {
  const struct client client = client_of(flow);
  const struct last_request *last = map_get(CLIENTS, &client);
  if (!last || last->service.port != flow->service.port) return;
  for (int word = 0; word < 4; word++)
    if (last->service.vip.words[word] != flow->service.vip.words[word]) return;
  map_delete(CLIENTS, &client);
}

inlined struct connection entry_for(const struct packet *packet, enum path path) {
  return (struct connection){packet->sequence, packet->now, path, {packet->tcp_flags & (TCP_FIN | TCP_RST)}, false};
}

inlined enum path record_transient(const struct packet *packet, enum path path) {
  const struct connection entry = entry_for(packet, path);
  (void)map_set(TRANSIENT, &packet->flow, &entry);
  return path;
}

/* Records a connection that this host serves. It enters one map before it leaves the other. */
inlined enum path record_served(const struct packet *packet, enum path path) {
  const struct connection entry = entry_for(packet, path);
  if (!entry.is_closing) {
    if (map_set(ESTABLISHED, &packet->flow, &entry)) {
      map_delete(TRANSIENT, &packet->flow);
      record_client(packet);
      return path;
    }
    const __u32 clock = OVERFLOWED_AT;
    (void)map_set(CLOCKS, &clock, &packet->now);
  }
  record_transient(packet, path);
  map_delete(ESTABLISHED, &packet->flow);
  forget_client(&packet->flow);
  return path;
}

inlined enum path refresh(struct connection *connection, const struct packet *packet) {
  if (connection->is_closing && connection->seen_at != packet->now) connection->is_half_closed = true;
  connection->sequence = packet->sequence;
  connection->seen_at = packet->now;
  if (packet->tcp_flags & (TCP_FIN | TCP_RST)) connection->is_closing = true;
  return connection->path;
}

/* ---- whether clients are answered */

inlined __u32 boot_time_ms(void) {
  return boot_time_ns() / NS_PER_MS;
}

/* After an answer, a port's handshakes change no map for a moment. So a busy port costs little. */
inlined bool is_quiet(const struct service_port *service, __u32 now_ms) {
  const struct sighting *answer = map_get(ANSWERED, service);
  return answer && now_ms - answer->at_ms < QUIET_MS;
}

inlined void note_attempt(const struct packet *syn) {
  const struct service_port *service = &syn->flow.service;
  const struct sighting first = {boot_time_ms(), 1};
  if (!syn->has_options) (void)map_set(PROBED, service, &first);
  if (is_quiet(service, first.at_ms)) return;
  const struct client client = client_of(&syn->flow);
  const struct attempt attempt = {syn->sequence, *service};
  (void)map_set(ATTEMPTS, &client, &attempt);
  if (!syn->has_options) return;
  struct sighting *earlier = map_get(UNANSWERED, service);
  if (earlier && first.at_ms - earlier->at_ms < UNANSWERED_MS) __sync_fetch_and_add(&earlier->attempts, 1);
  else (void)map_set(UNANSWERED, service, &first);
}

inlined void note_answer(const struct service_port *service) {
  const struct sighting answer = {boot_time_ms(), 0};
  if (is_quiet(service, answer.at_ms)) return;
  (void)map_set(ANSWERED, service, &answer);
  map_delete(UNANSWERED, service);
}

inlined void note_syn_ack(const struct packet *reply) {
  const struct client client = client_of(&reply->flow);
  const struct attempt *attempt = map_get(ATTEMPTS, &client);
  if (attempt && reply->acknowledgement - attempt->sequence < HANDSHAKE_WINDOW) note_answer(&attempt->service);
}

/* ---- the ring */

inlined bool is_in_ring(const struct packet *packet) {
  return packet->ttl > BELOW_RING_TTL && packet->ttl <= HOME_TTL + MAX_RING_HOSTS;
}

inlined bool is_on_its_way(const struct packet *packet) {
  return is_in_ring(packet) && packet->ttl > HOME_TTL;
}

inlined void count_outcome(const struct packet *packet, enum outcome outcome) {
  const __u32 is_v6 = packet->flow.service.ip_version == 6;
  struct ring_counts *counts = map_get(RING_COUNTS, &is_v6);
  if (!counts) return;
  __sync_fetch_and_add(&counts->packets[outcome], 1);
  if (outcome == DELIVERED) counts->delivered_at = packet->now;
}

/* A token bucket that holds one second. CPUs that race here miss a packet or two. */
inlined void record_return(struct ring_port *port, __u64 now) {
  const __u64 drained_at = (port->drained_at > now ? port->drained_at : now) + NS_PER_S / MAX_UNKNOWN_PER_S;
  if (drained_at - now <= NS_PER_S) port->drained_at = drained_at;
  else port->flooded_until = now + FLOOD_PAUSE_MS * NS_PER_MS;
}

/*
 * Whether the table `lbd-ring` gets a packet that this host does not know. Where the table would give up and leave it to kube-proxy,
 * Cilium must get it, because the connection may be older than the gate. So the gate has its own copy of the table's flood limit.
 */
inlined bool enters_ring(const struct packet *packet) {
  const struct {
    __u32 ip_version, nic;
  } key = {packet->flow.service.ip_version, packet->nic};
  const __u32 *flags = map_get(RING_NICS, &key);
  struct ring_port *port = map_get(RING_PORTS, &packet->flow.service);
  if (!flags || !port || packet->ttl <= MIN_FORWARDED_TTL) return false;
  if (is_on_its_way(packet)) return true;
  /* Until the other hosts know this one, a packet would not return. */
  if (*flags & IS_JOINING) return false;
  /* During a delay, the table drops what it would give up. */
  if (*flags & IS_DELAYED) return true;
  const __u64 now = boot_time_ns();
  if (is_in_ring(packet)) {
    count_outcome(packet, UNKNOWN);
    record_return(port, now);
    return false;
  }
  if (now >= port->flooded_until) return true;
  count_outcome(packet, LIMITED);
  return false;
}

/* ---- decisions */

inlined bool is_in_source_ranges(const struct flow *flow) {
  const struct {
    __u32 bits;
    struct service_port service;
    struct address client;
  } key = {8 * (sizeof flow->service + sizeof flow->client), flow->service, flow->client};
  return map_get(SOURCES, &key);
}

/* Whether the table `lbd` has a host to try. A returned packet has visited them all. */
inlined bool has_previous_owner(const struct packet *packet) {
  const struct service_port *service = &packet->flow.service;
  const struct {
    struct service_port vip;
    __u32 nic;
  } key = {{service->vip, 0, service->ip_version}, packet->nic};
  return packet->ttl > RETURNED_TTL && map_get(MOVED_VIPS, &key);
}

inlined bool can_forward(const struct packet *packet) {
  return has_previous_owner(packet) || enters_ring(packet);
}

/* A connection without an entry is another host's only if this host has an entry for each of its own. */
inlined bool knows_own_connections(const struct packet *packet) {
  const __u32 needed = packet->ttl > MAX_FORWARDED_TTL ? FORWARDS_FROM_CLIENTS : FORWARDS_FROM_HOSTS;
  return (packet->port_flags & needed) && !read_clock(OVERFLOWED_AT);
}

/*
 * Cilium's path may work where lbd's does not, as behind a forward chain that drops packets. The credit limits that harm. A SYN that
 * got no answer through Cilium has nothing to lose, so it needs no credit, and its answer earns some.
 */
inlined bool take_credit(const struct packet *packet, bool has_cilium_failed) {
  __s32 *credit = map_get(REDIRECTS, &packet->flow.service);
  if (!credit || read_clock(OVERFLOWED_AT) || !is_in_source_ranges(&packet->flow)) return false;
  if (*credit <= 0) return has_cilium_failed;
  __sync_fetch_and_add(credit, -SYN_COST);
  return true;
}

inlined void record_answer(const struct packet *packet, struct connection *handshake) {
  if (handshake->is_answered) return;
  handshake->is_answered = true;
  __s32 *credit = handshake->path == REDIRECTED ? map_get(REDIRECTS, &packet->flow.service) : 0;
  if (credit && *credit < MAX_CREDIT) __sync_fetch_and_add(credit, ANSWER_REFUND);
}

/* A SYN leaves the entry of an earlier connection in place, because anybody can forge it. */
inlined enum path path_of_syn(const struct packet *packet) {
  const struct connection *open = map_get(ESTABLISHED, &packet->flow);
  const bool is_late_copy = open && open->sequence - packet->sequence < HANDSHAKE_WINDOW;
  if (is_late_copy) return open->path;
  if (!(packet->tcp_flags & TCP_ACK)) note_attempt(packet);
  const struct connection *earlier = map_get(HANDSHAKES, &packet->flow);
  const bool is_repeated = earlier && earlier->sequence == packet->sequence;
  const bool has_redirect_failed = is_repeated && earlier->path == REDIRECTED;
  const bool has_cilium_failed = is_repeated && earlier->path == CILIUM && !earlier->is_answered;
  const bool may_redirect = !has_redirect_failed && !(packet->tcp_flags & (TCP_ACK | TCP_FIN | TCP_RST));
  const struct connection entry = entry_for(packet, may_redirect && take_credit(packet, has_cilium_failed) ? REDIRECTED : CILIUM);
  return map_set(HANDSHAKES, &packet->flow, &entry) ? entry.path : CILIUM;
}

inlined bool ends_handshake(const struct packet *packet, const struct connection *handshake) {
  if (!handshake || packet->now - handshake->seen_at > MAX_HANDSHAKE_S) return false;
  /* A pod that still has an earlier connection sends a challenge ACK, so the client's RST can have any number (RFC 9293 3.5.1). */
  return (packet->tcp_flags & TCP_RST) || packet->sequence - handshake->sequence < HANDSHAKE_WINDOW;
}

inlined enum path finish_handshake(const struct packet *packet, struct connection *handshake) {
  const enum path path = handshake->path;
  /* The SYN-ACK may have left by a NIC without the gate, or by another node. */
  record_answer(packet, handshake);
  if (!(packet->tcp_flags & TCP_RST)) {
    note_answer(&packet->flow.service);
    record_served(packet, path);
  }
  map_delete(HANDSHAKES, &packet->flow);
  return path;
}

inlined enum path path_of_segment(const struct packet *packet) {
  struct connection *handshake = map_get(HANDSHAKES, &packet->flow);
  if (ends_handshake(packet, handshake)) return finish_handshake(packet, handshake);

  struct connection *known = map_get(ESTABLISHED, &packet->flow);
  if (belongs_to(packet, known)) {
    if (known->path == CILIUM && is_in_ring(packet)) count_outcome(packet, DELIVERED);
    if (packet->tcp_flags & (TCP_FIN | TCP_RST)) return record_served(packet, known->path);
    record_client(packet);
    return refresh(known, packet);
  }

  /* A packet that can reach no pod, such as one of the source filter test, is not evidence of a connection. */
  if (packet->ttl <= 1) return CILIUM;
  known = map_get(TRANSIENT, &packet->flow);
  if (!belongs_to(packet, known)) {
    /* Even a closed gate passes the ring's packets on. It records none, because it would not learn how their round ends. */
    if (is_on_its_way(packet) && enters_ring(packet)) return FORWARDED;
    return record_transient(packet, knows_own_connections(packet) && can_forward(packet) ? FORWARDED : CILIUM);
  }
  if (known->path == FORWARDED) return can_forward(packet) ? refresh(known, packet) : record_transient(packet, CILIUM);
  return known->is_closing ? refresh(known, packet) : record_served(packet, known->path);
}

/* An ICMP error follows its connection, and changes no entry. The ring carries none. */
inlined enum path path_of_error(const struct packet *packet) {
  const struct connection *known = map_get(ESTABLISHED, &packet->flow);
  if (!known) known = map_get(TRANSIENT, &packet->flow);
  if (known && known->path != FORWARDED) return known->path;
  return (known || knows_own_connections(packet)) && has_previous_owner(packet) ? FORWARDED : CILIUM;
}

/* ---- replies */

inlined void observe_syn_ack(const struct packet *reply) {
  struct connection *handshake = map_get(HANDSHAKES, &reply->flow);
  if (handshake && reply->acknowledgement - handshake->sequence < HANDSHAKE_WINDOW) record_answer(reply, handshake);
  note_syn_ack(reply);
}

/* Treats the server's FIN or RST like the client's, if its numbers show that it belongs to the connection. */
inlined void observe_end(struct packet *reply) {
  const struct client client = client_of(&reply->flow);
  const struct last_request *last = map_get(CLIENTS, &client);
  const bool has_ack = reply->tcp_flags & TCP_ACK;
  /* A server without the connection sends no ACK, and echoes the client's acknowledgement number (RFC 9293 3.10.7.1). */
  if (!has_ack && (!last || reply->sequence != last->acknowledgement)) return;
  const struct connection *known = map_get(ESTABLISHED, &reply->flow);
  if (!known) {
    if (!last || !is_near(reply->sequence, last->acknowledgement, CLOSING_WINDOW)) return;
    reply->flow.service = last->service;
    known = map_get(ESTABLISHED, &reply->flow);
  }
  if (!known || (has_ack && !is_near(reply->acknowledgement, known->sequence, CLOSING_WINDOW))) return;
  reply->sequence = known->sequence;
  reply->now = read_clock(NOW);
  record_served(reply, known->path);
}

/* ---- headers */

inlined bool read_ip_header(struct __sk_buff *skb, __u32 at, struct ip_header *ip) {
  if (skb->protocol == __builtin_bswap16(ETH_P_IP)) {
    struct iphdr v4 = {};
    if (!read_bytes(skb, at, &v4, sizeof v4) || v4.ihl < 5) return false;
    *ip = (struct ip_header){
        {{v4.saddr}}, {{v4.daddr}}, at + 4 * v4.ihl, 4, __builtin_bswap16(v4.frag_off), v4.id, v4.protocol, v4.ttl};
    return true;
  }
  struct ipv6hdr v6 = {};
  if (skb->protocol != __builtin_bswap16(ETH_P_IPV6) || !read_bytes(skb, at, &v6, sizeof v6)) return false;
  *ip = (struct ip_header){.end = at + sizeof v6, .version = 6, .protocol = v6.nexthdr, .ttl = v6.hop_limit};
  __builtin_memcpy(&ip->source, &v6.saddr, sizeof ip->source);
  __builtin_memcpy(&ip->destination, &v6.daddr, sizeof ip->destination);
  return true;
}

inlined bool read_segment(struct __sk_buff *skb, const struct ip_header *ip, struct packet *packet) {
  struct tcp_header tcp = {};
  if (!read_bytes(skb, ip->end, &tcp, __builtin_offsetof(struct tcp_header, flags) + 1)) return false;
  packet->flow = (struct flow){{ip->destination, tcp.destination, ip->version}, ip->source, tcp.source, 0};
  packet->sequence = __builtin_bswap32(tcp.sequence);
  packet->acknowledgement = __builtin_bswap32(tcp.acknowledgement);
  packet->tcp_flags = tcp.flags;
  packet->has_options = tcp.length >> 4 > TCP_HEADER_WORDS;
  return true;
}

/* Reads "fragmentation needed" (RFC 1191) or "packet too big" (RFC 8201), which quote a reply from the VIP. */
inlined bool read_mtu_error(struct __sk_buff *skb, const struct ip_header *ip, struct packet *packet) {
  struct {
    __u8 type, code;
  } icmp = {};
  struct ip_header quoted = {};
  __be16 ports[2] = {};
  if (ip->protocol != (ip->version == 4 ? IPPROTO_ICMP : IPPROTO_ICMPV6)) return false;
  if ((ip->fragment & (IP_MORE_FRAGMENTS | IP_FRAGMENT_OFFSET)) || !read_bytes(skb, ip->end, &icmp, sizeof icmp)) return false;
  if (ip->version == 4 ? icmp.type != 3 || icmp.code != 4 : icmp.type != 2) return false;
  if (!read_ip_header(skb, ip->end + ICMP_HEADER_BYTES, &quoted) || quoted.protocol != IPPROTO_TCP) return false;
  if (!read_bytes(skb, quoted.end, ports, sizeof ports)) return false;
  for (int word = 0; word < 4; word++)
    if (quoted.source.words[word] != ip->destination.words[word]) return false;
  packet->flow = (struct flow){{quoted.source, ports[0], ip->version}, quoted.destination, ports[1], 0};
  return true;
}

inlined struct flow fragment_key(const struct ip_header *ip) {
  return (struct flow){{ip->destination, 0, ip->version}, ip->source, 0, ip->id};
}

/*
 * With TCX_PASS, the kernel copies tc_classid to tc_index, although it holds whatever an earlier layer left in skb->cb. Cilium reads
 * tc_index as flags, one of which says that its proxy has sent the packet. Such a packet is exempt from the pod's network policies.
 */
inlined int verdict_for(struct __sk_buff *skb, enum path path) {
  if (path == CILIUM) return TO_CILIUM;
  skb->tc_classid = 0;
  return TO_STACK;
}

int gate(struct __sk_buff *skb) {
  struct ip_header ip = {};
  /* A tagged frame comes again, on its VLAN's link. */
  if (skb->pkt_type != PACKET_HOST || skb->vlan_present || !read_ip_header(skb, ETH_HLEN, &ip)) return TO_CILIUM;
  const bool is_tcp = ip.protocol == IPPROTO_TCP;
  if (is_tcp && (ip.fragment & IP_FRAGMENT_OFFSET)) {
    const struct flow key = fragment_key(&ip);
    const struct connection *first = map_get(TRANSIENT, &key);
    return verdict_for(skb, first ? first->path : CILIUM);
  }

  struct packet packet = {.nic = skb->ifindex, .ttl = ip.ttl};
  if (!(is_tcp ? read_segment(skb, &ip, &packet) : read_mtu_error(skb, &ip, &packet))) return TO_CILIUM;
  const __u32 *port_flags = map_get(PORTS, &packet.flow.service);
  if (!port_flags) return TO_CILIUM;
  packet.port_flags = *port_flags;
  packet.now = read_clock(NOW);

  const bool is_syn = packet.tcp_flags & TCP_SYN;
  enum path path = !is_tcp ? path_of_error(&packet) : is_syn ? path_of_syn(&packet) : path_of_segment(&packet);
  /* Cilium applies source ranges to every packet, whereas a NAT rule sees only the first. */
  if (path == REDIRECTED && !is_in_source_ranges(&packet.flow)) path = CILIUM;
  if (path == REDIRECTED && is_syn) skb->mark |= REDIRECT_MARK;
  if (ip.fragment & IP_MORE_FRAGMENTS) {
    const struct flow key = fragment_key(&ip);
    const struct connection first = {.path = path, .is_closing = true};
    (void)map_set(TRANSIENT, &key, &first);
  }
  return verdict_for(skb, path);
}

__attribute__((section("egress"))) int replies(struct __sk_buff *skb) {
  struct ip_header ip = {};
  struct packet reply = {};
  if (!read_ip_header(skb, ETH_HLEN, &ip) || ip.protocol != IPPROTO_TCP || (ip.fragment & IP_FRAGMENT_OFFSET)) return TO_CILIUM;
  if (!read_segment(skb, &ip, &reply) || !(reply.tcp_flags & (TCP_SYN | TCP_FIN | TCP_RST))) return TO_CILIUM;
  const __be16 source_port = reply.flow.client_port, destination_port = reply.flow.service.port;
  reply.flow = (struct flow){{ip.source, source_port, ip.version}, ip.destination, destination_port, 0};
  if (reply.tcp_flags & (TCP_FIN | TCP_RST)) observe_end(&reply);
  else if (reply.tcp_flags & TCP_ACK) observe_syn_ack(&reply);
  return TO_CILIUM;
}
