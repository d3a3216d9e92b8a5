#include "lbd_sys.h"

#include <errno.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/*
 * bpf(command, attributes, buffers): calls bpf(2) and returns its result. `attributes` is a union bpf_attr. If buffers[n] is set, its
 * address becomes the union's nth 64-bit word. The caller must make each buffer as large as the command expects.
 */
napi_value call_bpf(napi_env env, napi_callback_info info) {
  struct call call;
  int command = 0;
  uint8_t *attributes = NULL;
  size_t length = 0;
  uint32_t count = 0;
  if (!read_call(env, info, &call) || !read_int(&call, 0, "command", &command) ||
      !read_bytes(&call, 1, "attributes", &attributes, &length)) {
    return NULL;
  }
  if (napi_get_array_length(env, call.arguments[2], &count) != napi_ok || count > length / sizeof(uint64_t)) {
    return throw_type(env, "buffers: expected an array with at most one entry for each word of the attributes");
  }
  for (uint32_t word = 0; word < count; word++) {
    napi_value buffer;
    napi_valuetype type;
    uint8_t *bytes = NULL;
    size_t size = 0;
    if (!napi_succeeded(env, napi_get_element(env, call.arguments[2], word, &buffer)) ||
        !napi_succeeded(env, napi_typeof(env, buffer, &type))) {
      return NULL;
    }
    if (type == napi_undefined) continue;
    if (!read_bytes_of(env, buffer, "buffers", &bytes, &size)) return NULL;
    const uint64_t address = (uintptr_t)bytes;
    memcpy(attributes + word * sizeof address, &address, sizeof address);
  }
  const long result = syscall(SYS_bpf, command, attributes, length);
  if (result >= 0) return number_value(env, (double)result);
  const int number = errno;
  struct text arguments = {.length = 0};
  append(&arguments, "command %d", command);
  return throw_system(env, "bpf", &arguments, number);
}
