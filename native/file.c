#include "lbd_sys.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

/* ---- fcntl(2) byte locks. A process loses them when it exits, or closes any descriptor of the file. */

/* 2^53 - 1, JavaScript's Number.MAX_SAFE_INTEGER. */
#define MAX_OFFSET 9007199254740991.0

static bool read_lock(napi_env env, napi_callback_info info, int *fd, struct flock *lock) {
  struct call call;
  double descriptor = 0, offset = 0;
  if (!read_call(env, info, &call) || !read_integer(&call, 0, "fd", 0, INT32_MAX, &descriptor) ||
      !read_integer(&call, 1, "offset", 0, MAX_OFFSET, &offset)) {
    return false;
  }
  *fd = (int)descriptor;
  *lock = (struct flock){.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = (off_t)offset, .l_len = 1};
  return true;
}

static napi_value throw_fcntl(napi_env env, const char *command, int fd) {
  const int number = errno;
  struct text arguments = {.length = 0};
  append(&arguments, "%d, %s", fd, command);
  return throw_system(env, "fcntl", &arguments, number);
}

/* lockByte(fd, offset): tries to lock the byte; 1 on success, 0 if another process holds the lock */
napi_value lock_byte(napi_env env, napi_callback_info info) {
  int fd;
  struct flock lock;
  if (!read_lock(env, info, &fd, &lock)) return NULL;
  if (fcntl(fd, F_SETLK, &lock) == 0) return number_value(env, 1);
  if (errno == EACCES || errno == EAGAIN) return number_value(env, 0);
  return throw_fcntl(env, "F_SETLK", fd);
}

/* lockHolder(fd, offset): the pid of the process that holds the lock; 0 if it is in another PID namespace, -1 if there is none */
napi_value lock_holder(napi_env env, napi_callback_info info) {
  int fd;
  struct flock lock;
  if (!read_lock(env, info, &fd, &lock)) return NULL;
  if (fcntl(fd, F_GETLK, &lock) < 0) return throw_fcntl(env, "F_GETLK", fd);
  return number_value(env, lock.l_type == F_UNLCK ? -1 : lock.l_pid);
}

/* ---- access control lists */

/* setAcl(path, acl): sets a file's ACL, encoded as in linux/posix_acl_xattr.h. Does not follow symlinks. */
napi_value set_acl(napi_env env, napi_callback_info info) {
  struct call call;
  char path[PATH_MAX];
  size_t path_length = 0, length = 0;
  uint8_t *acl = NULL;
  if (!read_call(env, info, &call)) return NULL;
  if (napi_get_value_string_utf8(env, call.arguments[0], path, sizeof path, &path_length) != napi_ok ||
      path_length >= sizeof path - 1 || strlen(path) != path_length) {
    return throw_type(env, "path: expected a string without NUL, shorter than PATH_MAX");
  }
  if (!read_bytes(&call, 1, "acl", &acl, &length)) return NULL;
  if (lsetxattr(path, "system.posix_acl_access", acl, length, 0) == 0) return NULL;
  const int number = errno;
  struct text arguments = {.length = 0};
  append(&arguments, "%s, system.posix_acl_access", path);
  return throw_system(env, "lsetxattr", &arguments, number);
}
