/*
 * lbd_sys: a Node-API addon for what Node lacks: netlink, packet, raw ICMPv6 and unix datagram sockets, file locks and ACLs. Except
 * for heartbeats and BFD, it only passes bytes to and from system calls, and src/sys gives them types. One build serves every Node.
 *
 *   text.c         formats the arguments of a failed system call for error messages
 *   call.c         reads arguments, throws errors, and calls back into JavaScript
 *   socket.c       opens, binds, connects, configures and closes sockets
 *   send.c         sends datagrams
 *   descriptors.c  passes descriptors between processes
 *   ebpf.c         the bpf() system call
 *   receive.c      polls sockets with uv_poll and receives datagrams
 *   pulse.c        exchanges heartbeats with peers, without waking JavaScript
 *   bfd.c          sends and monitors periodic BFD packets in a separate thread
 *   file.c         file locks and ACLs
 *   instance.c     the clock, and the teardown of a Node environment
 *   module.c       the exported functions and module initialisation
 *
 * Rules for all files:
 *  - every call is synchronous, and every descriptor is non-blocking and close-on-exec;
 *  - every argument is type-checked (TypeError) before any system call, and every napi_status is checked;
 *  - EINTR is retried, EAGAIN is a result, and any other errno throws an Error { code, errno, syscall, args };
 *  - a JavaScript callback may close the socket, so check `closing` after each callback before touching the socket again.
 */
#ifndef LBD_SYS_H
#define LBD_SYS_H

#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#define NAPI_VERSION 8

#include <node_api.h>
#include <uv.h>

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <time.h>

/* The size of the receive buffer for one batch of datagrams, which also limits the size of a single datagram. */
#define ARENA_BYTES (256 * 1024)
#define MAX_ARGUMENTS 6

/* State of one Node environment (main thread or worker). Reference-counted: the environment and each socket hold a reference. */
struct instance {
  napi_env env;
  uv_loop_t *loop;
  struct lbd_socket *sockets;
  struct pulse *pulses;
  struct bfd *bfds;
  napi_async_cleanup_hook_handle cleanup_hook;
  uint32_t references;
  uint32_t closing_handles; /* handles that libuv is still closing */
  bool tearing_down;
  _Alignas(8) unsigned char arena[ARENA_BYTES];
};

struct lbd_socket {
  struct instance *instance;
  struct lbd_socket *previous, *next;
  struct poller *poller; /* NULL unless polling */
  int fd;                /* -1 when closed */
  int domain, type;
};

/* The JavaScript functions that a libuv handle calls. All references are strong. */
struct listener {
  napi_ref receiver; /* `this` for the callbacks; keeps the object from being collected */
  napi_ref on_event, on_throw;
};

/* Polls one socket. It outlives stopPolling() until libuv has closed its handle (on_poller_closed). */
struct poller {
  uv_poll_t poll;
  struct instance *instance;
  struct lbd_socket *socket;
  struct listener listener;
  size_t max_datagram_bytes; /* 0: never read, and only report when the socket is writable */
  int active_events;
  bool wants_writable;
  bool closing;
  uint64_t idle_since_ms;
  uint32_t idle_wakes;
};

/* ---- text.c: appends to a fixed-size buffer, and truncates on overflow */

struct text {
  char data[320];
  size_t length;
};

__attribute__((format(printf, 2, 3))) void append(struct text *text, const char *format, ...);
void append_domain(struct text *text, int domain);
void append_type(struct text *text, int type);
/* Appends the part of a socket address that error messages need, such as ", groups=0x11". */
void append_address(struct text *text, const struct sockaddr_storage *storage, socklen_t length);
/* Appends "SOL_SOCKET, SO_RCVBUF", or the numbers of an option without a known name. */
void append_option(struct text *text, int level, int name);

/* ---- call.c: functions that return bool or a pointer leave an exception pending when they fail */

struct call {
  napi_env env;
  struct instance *instance;
  napi_value arguments[MAX_ARGUMENTS];
};

/* Checks the status of a Node-API call, and throws on failure. Such calls fail during the environment's teardown. */
bool napi_succeeded(napi_env env, napi_status status);
/* throw_type throws a TypeError, and throw_system a system call's error. Both return NULL, for `return throw_...`. */
napi_value throw_type(napi_env env, const char *text);
napi_value throw_system(napi_env env, const char *syscall, const struct text *arguments, int number);
/* Creates the Error for a failed system call; NULL if the environment is being torn down. */
napi_value system_error(napi_env env, const char *syscall, const char *arguments, int number, const char *detail);

bool read_call(napi_env env, napi_callback_info info, struct call *call);
bool read_integer(const struct call *call, size_t index, const char *name, double min, double max, double *value);
bool read_int(const struct call *call, size_t index, const char *name, int *value);
bool read_function(const struct call *call, size_t index, const char *name);
bool is_nullish(const struct call *call, size_t index);
/* Reads a Uint8Array argument without copying it. The pointer is valid only until JavaScript runs again. */
bool read_bytes(const struct call *call, size_t index, const char *name, uint8_t **bytes, size_t *length);
bool read_bytes_of(napi_env env, napi_value value, const char *name, uint8_t **bytes, size_t *length);
bool read_address_of(napi_env env, napi_value value, struct sockaddr_storage *address, socklen_t *length);
/* Returns the C pointer behind a JavaScript handle. Throws a TypeError with the text `expected` if its type tag is not `tag`. */
void *read_tagged(napi_env env, napi_value value, const napi_type_tag *tag, const char *expected);
/* Returns the socket behind a handle, even if it is closed. */
struct lbd_socket *read_handle_of(napi_env env, napi_value value);
struct lbd_socket *read_handle(const struct call *call, size_t index);
/* As read_handle, but throws EBADF for a closed socket. */
struct lbd_socket *read_open_handle(const struct call *call, size_t index, const char *syscall);

/* Takes strong references to a listener's JavaScript callbacks. Call drop_listener to release them, even after a failure. */
bool keep_listener(napi_env env, struct listener *listener, napi_value receiver, napi_value on_event,
                   napi_value on_throw);
void drop_listener(napi_env env, const struct listener *listener);
/* Detaches the C pointer from the listener's JavaScript handle, so that later calls cannot reach freed memory. */
void forget_wrapped(napi_env env, const struct listener *listener);
/* Calls on_event, and passes any exception to on_throw. If on_throw throws too, that is an uncaughtException. */
void emit(napi_env env, const struct listener *listener, size_t count, const napi_value *arguments);

napi_value number_value(napi_env env, double number);
napi_value bytes_value(napi_env env, const void *bytes, size_t length);

/* ---- socket.c */

extern const napi_type_tag SOCKET_TAG;
void close_socket(struct lbd_socket *socket);

napi_value open_socket(napi_env env, napi_callback_info info);
napi_value close_handle(napi_env env, napi_callback_info info);
napi_value release(napi_env env, napi_callback_info info);
napi_value bind_handle(napi_env env, napi_callback_info info);
napi_value connect_handle(napi_env env, napi_callback_info info);
napi_value getsockname_handle(napi_env env, napi_callback_info info);
napi_value setsockopt_handle(napi_env env, napi_callback_info info);
napi_value getsockopt_handle(napi_env env, napi_callback_info info);
napi_value setsockopt_fd(napi_env env, napi_callback_info info);
napi_value getsockopt_fd(napi_env env, napi_callback_info info);
napi_value attach_filter(napi_env env, napi_callback_info info);
napi_value attach_reuseport_filter(napi_env env, napi_callback_info info);

/* ---- send.c */

napi_value send_handle(napi_env env, napi_callback_info info);
napi_value send_before(napi_env env, napi_callback_info info);
napi_value send_many(napi_env env, napi_callback_info info);

/* ---- ebpf.c */

napi_value call_bpf(napi_env env, napi_callback_info info);

/* ---- descriptors.c */

napi_value send_descriptor(napi_env env, napi_callback_info info);
napi_value send_descriptors_fd(napi_env env, napi_callback_info info);
napi_value receive_descriptors_fd(napi_env env, napi_callback_info info);
napi_value close_on_exec(napi_env env, napi_callback_info info);
napi_value poll_errors(napi_env env, napi_callback_info info);

/* ---- receive.c */

/* Stops polling the socket. Does nothing if it is not being polled. */
void stop_poller(struct lbd_socket *socket);

napi_value start_polling(napi_env env, napi_callback_info info);
napi_value stop_polling(napi_env env, napi_callback_info info);
napi_value watch_writable(napi_env env, napi_callback_info info);
napi_value deliver_now(napi_env env, napi_callback_info info);
/* Reads the kernel's timestamp of a datagram (SO_TIMESTAMPNS, CLOCK_REALTIME ms); false if the control message has none. */
bool read_timestamp(const struct cmsghdr *control, double *at_ms);

/* ---- pulse.c */

void stop_pulse(struct pulse *pulse);

napi_value start_pulse(napi_env env, napi_callback_info info);
napi_value set_pulse_peers(napi_env env, napi_callback_info info);
napi_value read_pulse(napi_env env, napi_callback_info info);
napi_value stop_pulse_handle(napi_env env, napi_callback_info info);

/* ---- bfd.c */

void stop_bfd(struct bfd *bfd);

napi_value start_bfd(napi_env env, napi_callback_info info);
napi_value set_bfd_sessions(napi_env env, napi_callback_info info);
napi_value take_bfd_events(napi_env env, napi_callback_info info);
napi_value stop_bfd_handle(napi_env env, napi_callback_info info);

/* ---- file.c */

napi_value lock_byte(napi_env env, napi_callback_info info);
napi_value lock_holder(napi_env env, napi_callback_info info);
napi_value set_acl(napi_env env, napi_callback_info info);

/* ---- instance.c */

double clock_ms(clockid_t clock);
void release_instance(struct instance *instance);
/* Finishes the teardown of the environment if that has begun and libuv has closed the last handle. */
void finish_teardown_when_idle(struct instance *instance);

#endif
