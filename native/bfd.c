/*
 * The periodic part of BFD (RFC 5880). It runs in its own thread, so that a busy event loop does not make sessions fail. The thread
 * resends each session's packet at its interval. It calls JavaScript when a received packet changes, has the poll bit, or is overdue.
 * If the event loop hangs for MAX_LOOP_STALL_MS, the thread stops sending, so that routers notice the hung process.
 */

#include "lbd_sys.h"

#include <errno.h>
#include <fcntl.h>
#include <math.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define PACKET_BYTES 24
#define MAX_SESSIONS 128
#define MAX_RECEIVERS 8
#define MAX_LOOP_STALL_MS 3000
#define LOOP_TICK_MS 500
/* RFC 5880 6.8.7: each interval is shortened randomly by up to this fraction. */
#define JITTER 0.25
#define POLL_BIT 0x20
/* The limit on packets that are read from one socket before the next socket is served. */
#define MAX_READS 256

/* What happened in a BFD session since JavaScript last called takeBfdEvents(). A later event replaces an earlier one. */
enum session_event { NO_EVENT, PACKET_RECEIVED, TIMED_OUT };

struct session {
  uint32_t discriminator; /* our BFD discriminator, in network order */
  int fd;                 /* the sending socket; a duplicate that this struct owns */
  struct sockaddr_storage address;
  socklen_t address_length;
  unsigned char packet[PACKET_BYTES];
  double every_ms;  /* send interval; infinite if the peer wants no periodic packets */
  double detect_ms; /* detection time; infinite while no packet is expected */
  int min_ttl;
  double ready_ms, due_ms; /* earliest and latest time to send the next packet */
  double received_ms;
  unsigned char last_received[PACKET_BYTES]; /* the peer's last packet; all zeros if none */
  enum session_event event;
};

struct bfd {
  struct instance *instance;
  struct bfd *previous, *next;
  struct listener listener;
  uv_async_t async;
  uv_timer_t loop_timer; /* updates loop_alive_ms, to show that the event loop is running */
  int open_handles;
  bool closing;
  pthread_t thread;
  bool has_thread;
  int wake_fd;
  unsigned int seed;

  pthread_mutex_t lock; /* protects all fields below */
  double loop_alive_ms;
  bool ending;
  struct session sessions[MAX_SESSIONS];
  uint32_t count;
  int receivers[MAX_RECEIVERS]; /* receiving sockets; duplicates that this struct owns */
  uint32_t receivers_count;
};

static const napi_type_tag BFD_TAG = {0x6c62642d62666400ULL, 0x9d41f7c2a86e5b13ULL};

/* ---- the BFD thread */

/* Compares two IPs. Link-local ones must also have the same interface, because two routers may use the same address. */
static bool same_address(const struct sockaddr_storage *left, const struct sockaddr_storage *right) {
  if (left->ss_family != right->ss_family) return false;
  if (left->ss_family == AF_INET) {
    return ((const struct sockaddr_in *)left)->sin_addr.s_addr == ((const struct sockaddr_in *)right)->sin_addr.s_addr;
  }
  const struct sockaddr_in6 *one = (const struct sockaddr_in6 *)left, *other = (const struct sockaddr_in6 *)right;
  if (memcmp(&one->sin6_addr, &other->sin6_addr, sizeof one->sin6_addr) != 0) return false;
  return !IN6_IS_ADDR_LINKLOCAL(&one->sin6_addr) || one->sin6_scope_id == other->sin6_scope_id;
}

/* Finds the session by the packet's Your Discriminator, or by the peer's address while that is zero (RFC 5880 6.3). */
static struct session *session_of(struct bfd *bfd, const unsigned char *packet, const struct sockaddr_storage *sender) {
  uint32_t your_discriminator;
  memcpy(&your_discriminator, packet + 8, sizeof your_discriminator);
  for (uint32_t at = 0; at < bfd->count; at++) {
    struct session *session = &bfd->sessions[at];
    if (!same_address(&session->address, sender)) continue;
    if (your_discriminator == 0 || your_discriminator == session->discriminator) return session;
  }
  return NULL;
}

static int ttl_of(struct msghdr *message) {
  int ttl = 0;
  for (struct cmsghdr *control = CMSG_FIRSTHDR(message); control != NULL; control = CMSG_NXTHDR(message, control)) {
    const bool is_v4 = control->cmsg_level == IPPROTO_IP && control->cmsg_type == IP_TTL;
    const bool is_v6 = control->cmsg_level == IPPROTO_IPV6 && control->cmsg_type == IPV6_HOPLIMIT;
    if (is_v4 || is_v6) memcpy(&ttl, CMSG_DATA(control), sizeof ttl);
  }
  return ttl;
}

/* Reads at most `limit` BFD packets from a socket. Returns true if one has the Poll bit or differs from the last one. */
static bool read_receiver(struct bfd *bfd, int fd, int limit) {
  bool has_event = false;
  for (int count = 0; count < limit; count++) {
    unsigned char packet[PACKET_BYTES + 1]; /* the extra byte detects longer packets, such as authenticated ones */
    struct sockaddr_storage sender = {0};
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int)) * 2];
    struct iovec vector = {.iov_base = packet, .iov_len = sizeof packet};
    struct msghdr message = {
        .msg_name = &sender,
        .msg_namelen = sizeof sender,
        .msg_iov = &vector,
        .msg_iovlen = 1,
        .msg_control = control,
        .msg_controllen = sizeof control,
    };
    const ssize_t length = recvmsg(fd, &message, MSG_DONTWAIT);
    if (length < 0) return has_event;
    if (length != PACKET_BYTES) continue;
    struct session *session = session_of(bfd, packet, &sender);
    if (session == NULL || ttl_of(&message) < session->min_ttl) continue;
    session->received_ms = clock_ms(CLOCK_BOOTTIME);
    if ((packet[1] & POLL_BIT) == 0 && memcmp(packet, session->last_received, PACKET_BYTES) == 0) continue;
    memcpy(session->last_received, packet, PACKET_BYTES);
    session->event = PACKET_RECEIVED;
    has_event = true;
  }
  return has_event;
}

static bool is_silent(const struct session *session, double now_ms) {
  return now_ms >= session->received_ms + session->detect_ms;
}

static bool has_silent(const struct bfd *bfd, double now_ms) {
  for (uint32_t at = 0; at < bfd->count; at++) {
    if (is_silent(&bfd->sessions[at], now_ms)) return true;
  }
  return false;
}

/* Sends the BFD packets that are due. Packets that are almost due go with them, which saves wake-ups. */
static void send_packets(struct bfd *bfd, double now_ms) {
  bool is_due = false;
  for (uint32_t at = 0; at < bfd->count; at++) is_due |= now_ms >= bfd->sessions[at].due_ms;
  if (!is_due) return;
  const bool is_loop_hung = now_ms - bfd->loop_alive_ms > MAX_LOOP_STALL_MS;
  for (uint32_t at = 0; at < bfd->count; at++) {
    struct session *session = &bfd->sessions[at];
    if (now_ms < session->ready_ms) continue;
    if (!is_loop_hung) {
      (void)sendto(session->fd, session->packet, PACKET_BYTES, MSG_DONTWAIT | MSG_NOSIGNAL,
                   (const struct sockaddr *)&session->address, session->address_length);
    }
    const double random_fraction = (double)rand_r(&bfd->seed) / RAND_MAX;
    session->ready_ms = now_ms + session->every_ms * (1 - JITTER);
    session->due_ms = now_ms + session->every_ms * (1 - JITTER * random_fraction);
  }
}

/* Marks the sessions whose detection time has expired. Returns true if there were any. */
static bool mark_timeouts(struct bfd *bfd, double now_ms) {
  bool has_event = false;
  for (uint32_t at = 0; at < bfd->count; at++) {
    struct session *session = &bfd->sessions[at];
    if (!is_silent(session, now_ms)) continue;
    memset(session->last_received, 0, PACKET_BYTES);
    session->detect_ms = INFINITY;
    session->event = TIMED_OUT;
    has_event = true;
  }
  return has_event;
}

/* When the thread must wake up next, even if no packet arrives. */
static double next_wake_ms(const struct bfd *bfd) {
  double next_ms = INFINITY;
  for (uint32_t at = 0; at < bfd->count; at++) {
    const struct session *session = &bfd->sessions[at];
    next_ms = fmin(next_ms, fmin(session->due_ms, session->received_ms + session->detect_ms));
  }
  return next_ms;
}

static void *run_thread(void *data) {
  struct bfd *bfd = data;
  struct pollfd polled[MAX_RECEIVERS + 1] = {{.fd = bfd->wake_fd, .events = POLLIN}};
  double next_ms = 0;
  for (;;) {
    pthread_mutex_lock(&bfd->lock);
    const uint32_t count = bfd->receivers_count;
    for (uint32_t at = 0; at < count; at++) {
      polled[at + 1] = (struct pollfd){.fd = bfd->receivers[at], .events = POLLIN};
    }
    pthread_mutex_unlock(&bfd->lock);
    const double timeout_ms = fmax(0, fmin(next_ms - clock_ms(CLOCK_BOOTTIME), 60000));
    const struct timespec timeout = {.tv_sec = (time_t)(timeout_ms / 1000), .tv_nsec = (long)(fmod(timeout_ms, 1000) * 1e6)};
    (void)ppoll(polled, count + 1, &timeout, NULL);
    uint64_t wakes;
    if (polled[0].revents != 0) (void)!read(bfd->wake_fd, &wakes, sizeof wakes);
    pthread_mutex_lock(&bfd->lock);
    if (bfd->ending) {
      pthread_mutex_unlock(&bfd->lock);
      return NULL;
    }
    /*
     * Normally read one packet per iteration; ppoll() returns at once while there are more. Before declaring a timeout, drain the
     * sockets: if this process stalled, the queued packets show that the peer is alive.
     */
    const double now_ms = clock_ms(CLOCK_BOOTTIME);
    const bool reads_all = has_silent(bfd, now_ms);
    bool has_event = false;
    for (uint32_t at = 0; at < bfd->receivers_count; at++) {
      if (reads_all) has_event |= read_receiver(bfd, bfd->receivers[at], MAX_READS);
      else if (at < count && polled[at + 1].revents != 0) has_event |= read_receiver(bfd, bfd->receivers[at], 1);
    }
    has_event |= mark_timeouts(bfd, now_ms);
    send_packets(bfd, now_ms);
    next_ms = next_wake_ms(bfd);
    pthread_mutex_unlock(&bfd->lock);
    if (has_event) uv_async_send(&bfd->async);
  }
}

static void wake_thread(const struct bfd *bfd) {
  const uint64_t one = 1;
  while (write(bfd->wake_fd, &one, sizeof one) < 0 && errno == EINTR) continue;
}

/* ---- the event loop */

static void on_async(uv_async_t *async) {
  struct bfd *bfd = async->data;
  const napi_env env = bfd->instance->env;
  napi_handle_scope scope;
  if (bfd->closing || napi_open_handle_scope(env, &scope) != napi_ok) return;
  emit(env, &bfd->listener, 0, NULL);
  napi_close_handle_scope(env, scope);
}

static void on_loop_tick(uv_timer_t *timer) {
  struct bfd *bfd = timer->data;
  pthread_mutex_lock(&bfd->lock);
  bfd->loop_alive_ms = clock_ms(CLOCK_BOOTTIME);
  pthread_mutex_unlock(&bfd->lock);
}

static void on_bfd_closed(uv_handle_t *handle) {
  struct bfd *bfd = handle->data;
  struct instance *instance = bfd->instance;
  if (--bfd->open_handles > 0) return;
  pthread_mutex_destroy(&bfd->lock);
  free(bfd);
  instance->closing_handles--;
  finish_teardown_when_idle(instance);
  release_instance(instance);
}

static void close_all(struct session *sessions, uint32_t count, const int *receivers, uint32_t receivers_count) {
  for (uint32_t at = 0; at < count; at++) close(sessions[at].fd);
  for (uint32_t at = 0; at < receivers_count; at++) close(receivers[at]);
}

void stop_bfd(struct bfd *bfd) {
  if (bfd->closing) return;
  struct instance *instance = bfd->instance;
  bfd->closing = true;
  if (bfd->previous != NULL) bfd->previous->next = bfd->next;
  if (bfd->next != NULL) bfd->next->previous = bfd->previous;
  if (instance->bfds == bfd) instance->bfds = bfd->next;
  if (bfd->has_thread) {
    pthread_mutex_lock(&bfd->lock);
    bfd->ending = true;
    pthread_mutex_unlock(&bfd->lock);
    wake_thread(bfd);
    pthread_join(bfd->thread, NULL);
  }
  if (bfd->wake_fd >= 0) close(bfd->wake_fd);
  close_all(bfd->sessions, bfd->count, bfd->receivers, bfd->receivers_count);
  forget_wrapped(instance->env, &bfd->listener);
  drop_listener(instance->env, &bfd->listener);
  instance->closing_handles++;
  bfd->open_handles = 2;
  uv_close((uv_handle_t *)&bfd->async, on_bfd_closed);
  uv_close((uv_handle_t *)&bfd->loop_timer, on_bfd_closed);
}

/* ---- functions called from JavaScript */

/* Starts the BFD thread with all signals blocked, so that the event loop's thread receives them. */
static int start_thread(struct bfd *bfd) {
  sigset_t all, old_mask;
  sigfillset(&all);
  pthread_sigmask(SIG_SETMASK, &all, &old_mask);
  const int number = pthread_create(&bfd->thread, NULL, run_thread, bfd);
  pthread_sigmask(SIG_SETMASK, &old_mask, NULL);
  return number;
}

/* startBfd(onEvent, onThrow): starts the BFD thread and returns its handle */
napi_value start_bfd(napi_env env, napi_callback_info info) {
  struct call call;
  napi_value handle = NULL;
  if (!read_call(env, info, &call) || !read_function(&call, 0, "onEvent") || !read_function(&call, 1, "onThrow")) {
    return NULL;
  }
  if (call.instance->tearing_down) return throw_type(env, "startBfd: the environment is ending");
  struct bfd *bfd = calloc(1, sizeof *bfd);
  if (bfd == NULL) return throw_type(env, "startBfd: out of memory");
  bfd->instance = call.instance;
  call.instance->references++;
  bfd->next = call.instance->bfds;
  if (bfd->next != NULL) bfd->next->previous = bfd;
  call.instance->bfds = bfd;
  bfd->loop_alive_ms = clock_ms(CLOCK_BOOTTIME);
  bfd->seed = (unsigned int)bfd->loop_alive_ms ^ (unsigned int)getpid();
  pthread_mutex_init(&bfd->lock, NULL);
  uv_async_init(call.instance->loop, &bfd->async, on_async);
  uv_timer_init(call.instance->loop, &bfd->loop_timer);
  bfd->async.data = bfd->loop_timer.data = bfd;
  /* BFD does not keep the event loop alive. */
  uv_unref((uv_handle_t *)&bfd->async);
  uv_unref((uv_handle_t *)&bfd->loop_timer);
  bfd->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
  const int number = bfd->wake_fd < 0 ? errno : start_thread(bfd);
  bfd->has_thread = number == 0;
  if (number != 0) {
    const struct text arguments = {.length = 0};
    stop_bfd(bfd);
    return throw_system(env, bfd->wake_fd < 0 ? "eventfd" : "pthread_create", &arguments, number);
  }
  if (!napi_succeeded(env, napi_create_object(env, &handle)) ||
      !napi_succeeded(env, napi_type_tag_object(env, handle, &BFD_TAG)) ||
      !napi_succeeded(env, napi_wrap(env, handle, bfd, NULL, NULL, NULL)) ||
      !keep_listener(env, &bfd->listener, handle, call.arguments[0], call.arguments[1])) {
    stop_bfd(bfd);
    return NULL;
  }
  uv_timer_start(&bfd->loop_timer, on_loop_tick, 0, LOOP_TICK_MS);
  return handle;
}

static struct bfd *read_bfd_handle(const struct call *call) {
  return read_tagged(call->env, call->arguments[0], &BFD_TAG, "handle: expected BFD from startBfd()");
}

/* Duplicates the descriptor of an open socket. On failure returns -1 and leaves an exception pending. */
static int duplicate(napi_env env, napi_value value) {
  const struct lbd_socket *socket = read_handle_of(env, value);
  if (socket == NULL) return -1;
  const int fd = fcntl(socket->fd, F_DUPFD_CLOEXEC, 0);
  if (fd >= 0) return fd;
  const int number = errno;
  const struct text arguments = {.length = 0};
  throw_system(env, "fcntl", &arguments, number);
  return -1;
}

static bool read_number(napi_env env, napi_value element, const char *name, double *number) {
  napi_value value;
  return napi_succeeded(env, napi_get_named_property(env, element, name, &value)) &&
         napi_succeeded(env, napi_get_value_double(env, value, number));
}

static bool read_session(napi_env env, napi_value element, struct session *session) {
  napi_value value;
  uint8_t *packet = NULL;
  size_t length = 0;
  double ttl = 0;
  const double now_ms = clock_ms(CLOCK_BOOTTIME);
  *session = (struct session){.fd = -1, .ready_ms = now_ms, .due_ms = now_ms, .received_ms = now_ms};
  if (!napi_succeeded(env, napi_get_named_property(env, element, "packet", &value)) ||
      !read_bytes_of(env, value, "packet", &packet, &length)) {
    return false;
  }
  if (length != PACKET_BYTES) {
    throw_type(env, "packet: expected 24 bytes");
    return false;
  }
  memcpy(session->packet, packet, PACKET_BYTES);
  memcpy(&session->discriminator, packet + 4, sizeof session->discriminator);
  if (!napi_succeeded(env, napi_get_named_property(env, element, "address", &value)) ||
      !read_address_of(env, value, &session->address, &session->address_length) ||
      !read_number(env, element, "everyMs", &session->every_ms) ||
      !read_number(env, element, "detectMs", &session->detect_ms) || !read_number(env, element, "minTtl", &ttl) ||
      !napi_succeeded(env, napi_get_named_property(env, element, "socket", &value))) {
    return false;
  }
  if (!(session->every_ms >= 1) || !(session->detect_ms >= 1)) {
    throw_type(env, "everyMs, detectMs: expected at least 1");
    return false;
  }
  session->min_ttl = (int)ttl;
  session->fd = duplicate(env, value);
  return session->fd >= 0;
}

/* Copies a session's receive state and timers from the entry that it replaces. A changed packet is sent at once. */
static void keep_session(const struct bfd *bfd, struct session *session) {
  for (uint32_t at = 0; at < bfd->count; at++) {
    const struct session *existing = &bfd->sessions[at];
    if (existing->discriminator != session->discriminator) continue;
    session->received_ms = existing->received_ms;
    memcpy(session->last_received, existing->last_received, PACKET_BYTES);
    session->event = existing->event;
    if (memcmp(existing->packet, session->packet, PACKET_BYTES) == 0) {
      session->due_ms = fmin(existing->due_ms, session->due_ms + session->every_ms);
      session->ready_ms = fmin(existing->ready_ms, session->due_ms);
    }
  }
}

/* setBfdSessions(handle, receivers, sessions): replaces the receiving sockets and the sessions (see src/sys/native.ts) */
napi_value set_bfd_sessions(napi_env env, napi_callback_info info) {
  struct call call;
  napi_value element;
  uint32_t receivers_count = 0, count = 0, read_receivers = 0, read_sessions = 0;
  int receivers[MAX_RECEIVERS];
  if (!read_call(env, info, &call)) return NULL;
  struct bfd *bfd = read_bfd_handle(&call);
  if (bfd == NULL || !napi_succeeded(env, napi_get_array_length(env, call.arguments[1], &receivers_count)) ||
      !napi_succeeded(env, napi_get_array_length(env, call.arguments[2], &count))) {
    return NULL;
  }
  if (receivers_count > MAX_RECEIVERS) return throw_type(env, "receivers: expected at most 8");
  if (count > MAX_SESSIONS) return throw_type(env, "sessions: expected at most 128");
  struct session *sessions = calloc(count + 1, sizeof *sessions);
  if (sessions == NULL) return throw_type(env, "setBfdSessions: out of memory");
  bool is_read = true;
  for (; is_read && read_receivers < receivers_count; read_receivers += is_read) {
    is_read = napi_succeeded(env, napi_get_element(env, call.arguments[1], read_receivers, &element)) &&
              (receivers[read_receivers] = duplicate(env, element)) >= 0;
  }
  for (; is_read && read_sessions < count; read_sessions += is_read) {
    is_read = napi_succeeded(env, napi_get_element(env, call.arguments[2], read_sessions, &element)) &&
              read_session(env, element, &sessions[read_sessions]);
  }
  if (!is_read || bfd->closing) {
    close_all(sessions, read_sessions, receivers, read_receivers);
    free(sessions);
    return NULL;
  }
  pthread_mutex_lock(&bfd->lock);
  for (uint32_t at = 0; at < count; at++) keep_session(bfd, &sessions[at]);
  close_all(bfd->sessions, bfd->count, bfd->receivers, bfd->receivers_count);
  memcpy(bfd->sessions, sessions, sizeof *sessions * count);
  memcpy(bfd->receivers, receivers, sizeof *receivers * receivers_count);
  bfd->count = count;
  bfd->receivers_count = receivers_count;
  pthread_mutex_unlock(&bfd->lock);
  free(sessions);
  wake_thread(bfd);
  return NULL;
}

/* takeBfdEvents(handle): returns and clears the events, as 25 bytes per session: the enum session_event, then the peer's last packet. */
napi_value take_bfd_events(napi_env env, napi_callback_info info) {
  struct call call;
  unsigned char events[MAX_SESSIONS * (PACKET_BYTES + 1)];
  if (!read_call(env, info, &call)) return NULL;
  struct bfd *bfd = read_bfd_handle(&call);
  if (bfd == NULL) return NULL;
  if (bfd->closing) return bytes_value(env, events, 0);
  pthread_mutex_lock(&bfd->lock);
  const uint32_t count = bfd->count;
  for (uint32_t at = 0; at < count; at++) {
    struct session *session = &bfd->sessions[at];
    unsigned char *row = &events[at * (PACKET_BYTES + 1)];
    row[0] = (unsigned char)session->event;
    memcpy(row + 1, session->last_received, PACKET_BYTES);
    session->event = NO_EVENT;
  }
  pthread_mutex_unlock(&bfd->lock);
  return bytes_value(env, events, count * (PACKET_BYTES + 1));
}

/* stopBfd(handle): stops the thread and joins it, which takes only a moment */
napi_value stop_bfd_handle(napi_env env, napi_callback_info info) {
  struct call call;
  if (!read_call(env, info, &call)) return NULL;
  struct bfd *bfd = read_bfd_handle(&call);
  if (bfd != NULL) stop_bfd(bfd);
  return NULL;
}
