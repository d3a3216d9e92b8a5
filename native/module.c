#include "lbd_sys.h"

#include <link.h>
#include <malloc.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

/* bootTimeMs(): returns CLOCK_BOOTTIME in ms, which keeps running while the host is suspended */
static napi_value boot_time_ms(napi_env env, napi_callback_info info) {
  (void)info;
  return number_value(env, clock_ms(CLOCK_BOOTTIME));
}

/* realTimeMs(): returns CLOCK_REALTIME in ms, the clock of SO_TIMESTAMPNS */
static napi_value real_time_ms(napi_env env, napi_callback_info info) {
  (void)info;
  return number_value(env, clock_ms(CLOCK_REALTIME));
}

/* Drops the executable's read-only pages, most of which only startup needed. Pages still in use are faulted in from the page cache. */
static int drop_read_only_pages(struct dl_phdr_info *object, size_t size, void *data) {
  (void)size;
  (void)data;
  const uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
  for (int at = 0; at < object->dlpi_phnum; at++) {
    const ElfW(Phdr) *segment = &object->dlpi_phdr[at];
    if (segment->p_type != PT_LOAD || (segment->p_flags & PF_W) != 0) continue;
    const uintptr_t start = object->dlpi_addr + segment->p_vaddr;
    const uintptr_t first = start & ~(page - 1);
    madvise((void *)first, start + segment->p_memsz - first, MADV_DONTNEED);
  }
  /* Stop dl_iterate_phdr() after the first loaded object, which is the executable itself. */
  return 1;
}

/* trimMemory(): returns malloc's free pages and the executable's unused pages to the system */
static napi_value trim_memory(napi_env env, napi_callback_info info) {
  (void)env;
  (void)info;
  malloc_trim(0);
  dl_iterate_phdr(drop_read_only_pages, NULL);
  return NULL;
}

/* ---- teardown and setup of a Node environment */

static void on_environment_ending(napi_async_cleanup_hook_handle handle, void *data) {
  (void)handle;
  struct instance *instance = data;
  instance->tearing_down = true;
  while (instance->pulses != NULL) stop_pulse(instance->pulses);
  while (instance->bfds != NULL) stop_bfd(instance->bfds);
  while (instance->sockets != NULL) close_socket(instance->sockets);
  finish_teardown_when_idle(instance);
}

static void finalize_instance(napi_env env, void *data, void *hint) {
  (void)env;
  (void)hint;
  release_instance(data);
}

static const struct {
  const char *name;
  napi_callback function;
} FUNCTIONS[] = {
    {"openSocket", open_socket},
    {"close", close_handle},
    {"release", release},
    {"bind", bind_handle},
    {"connect", connect_handle},
    {"getsockname", getsockname_handle},
    {"setsockopt", setsockopt_handle},
    {"getsockopt", getsockopt_handle},
    {"setSocketOptionOnFd", setsockopt_fd},
    {"getSocketOptionOnFd", getsockopt_fd},
    {"attachFilter", attach_filter},
    {"attachReuseportFilter", attach_reuseport_filter},
    {"send", send_handle},
    {"sendBefore", send_before},
    {"sendMany", send_many},
    {"sendDescriptor", send_descriptor},
    {"sendDescriptorsOnFd", send_descriptors_fd},
    {"receiveDescriptorsOnFd", receive_descriptors_fd},
    {"closeOnExec", close_on_exec},
    {"pollErrors", poll_errors},
    {"startPolling", start_polling},
    {"stopPolling", stop_polling},
    {"watchWritable", watch_writable},
    {"deliverNow", deliver_now},
    {"startPulse", start_pulse},
    {"setPulsePeers", set_pulse_peers},
    {"readPulse", read_pulse},
    {"stopPulse", stop_pulse_handle},
    {"startBfd", start_bfd},
    {"setBfdSessions", set_bfd_sessions},
    {"takeBfdEvents", take_bfd_events},
    {"stopBfd", stop_bfd_handle},
    {"lockByte", lock_byte},
    {"lockHolder", lock_holder},
    {"setAcl", set_acl},
    {"bpf", call_bpf},
    {"bootTimeMs", boot_time_ms},
    {"realTimeMs", real_time_ms},
    {"trimMemory", trim_memory},
};

NAPI_MODULE_INIT() {
  struct instance *instance = calloc(1, sizeof *instance);
  if (instance == NULL) return NULL;
  instance->env = env;
  instance->references = 1;
  if (!napi_succeeded(env, napi_set_instance_data(env, instance, finalize_instance, NULL))) {
    free(instance);
    return NULL;
  }
  if (!napi_succeeded(env, napi_get_uv_event_loop(env, &instance->loop)) ||
      !napi_succeeded(env, napi_add_async_cleanup_hook(env, on_environment_ending, instance, &instance->cleanup_hook))) {
    return NULL;
  }
  for (size_t at = 0; at < sizeof FUNCTIONS / sizeof FUNCTIONS[0]; at++) {
    napi_value function;
    if (!napi_succeeded(env, napi_create_function(env, FUNCTIONS[at].name, NAPI_AUTO_LENGTH, FUNCTIONS[at].function,
                                                  instance, &function)) ||
        !napi_succeeded(env, napi_set_named_property(env, exports, FUNCTIONS[at].name, function))) {
      return NULL;
    }
  }
  return exports;
}
