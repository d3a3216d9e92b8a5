#include "lbd_sys.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>

/* The kernel's SCM_MAX_FD. */
#define MAX_DESCRIPTOR_BYTES (253 * sizeof(int))

/* Sends a message with descriptors (SCM_RIGHTS) on a connected unix socket. Returns the bytes sent, or -EAGAIN. */
static napi_value send_rights(napi_env env, int socket, struct iovec vector, const void *fds, size_t fd_bytes) {
  _Alignas(struct cmsghdr) char control[CMSG_SPACE(MAX_DESCRIPTOR_BYTES)] = {0};
  struct msghdr message = {
      .msg_iov = &vector,
      .msg_iovlen = 1,
      .msg_control = control,
      .msg_controllen = CMSG_SPACE(fd_bytes),
  };
  struct cmsghdr *header = CMSG_FIRSTHDR(&message);
  header->cmsg_level = SOL_SOCKET;
  header->cmsg_type = SCM_RIGHTS;
  header->cmsg_len = CMSG_LEN(fd_bytes);
  if (fd_bytes > 0) memcpy(CMSG_DATA(header), fds, fd_bytes);
  ssize_t sent;
  do sent = sendmsg(socket, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
  while (sent < 0 && errno == EINTR);
  if (sent >= 0) return number_value(env, (double)sent);
  const int error = errno;
  if (error == EAGAIN) return number_value(env, -EAGAIN);
  struct text arguments = {.length = 0};
  append(&arguments, "AF_UNIX, %zu bytes, SCM_RIGHTS", vector.iov_len);
  return throw_system(env, "sendmsg", &arguments, error);
}

/* sendDescriptor(handle, bytes, fd): sends a message with one descriptor; bytes sent or -EAGAIN */
napi_value send_descriptor(napi_env env, napi_callback_info info) {
  struct call call;
  uint8_t *bytes = NULL;
  size_t length = 0;
  double number = 0;
  if (!read_call(env, info, &call)) return NULL;
  const struct lbd_socket *socket = read_open_handle(&call, 0, "sendmsg");
  if (socket == NULL || !read_bytes(&call, 1, "bytes", &bytes, &length) ||
      !read_integer(&call, 2, "fd", 0, INT32_MAX, &number)) {
    return NULL;
  }
  const int fd = (int)number;
  return send_rights(env, socket->fd, (struct iovec){bytes, length}, &fd, sizeof fd);
}

/* sendDescriptorsOnFd(socket, bytes, fds): the same for an inherited socket. `fds` has the bytes of an array of ints. */
napi_value send_descriptors_fd(napi_env env, napi_callback_info info) {
  struct call call;
  int socket = 0;
  uint8_t *bytes = NULL, *fds = NULL;
  size_t length = 0, fd_bytes = 0;
  if (!read_call(env, info, &call) || !read_int(&call, 0, "socket", &socket) ||
      !read_bytes(&call, 1, "bytes", &bytes, &length) || !read_bytes(&call, 2, "fds", &fds, &fd_bytes)) {
    return NULL;
  }
  if (fd_bytes > MAX_DESCRIPTOR_BYTES) return throw_type(env, "fds: expected at most 253 descriptors");
  return send_rights(env, socket, (struct iovec){bytes, length}, fds, fd_bytes);
}

/*
 * receiveDescriptorsOnFd(socket, buffer, flags): reads a message into `buffer`, and returns its descriptors as the bytes of an array of
 * ints; undefined for EAGAIN. It waits if the inherited socket is a blocking one.
 */
napi_value receive_descriptors_fd(napi_env env, napi_callback_info info) {
  struct call call;
  int socket = 0, flags = 0;
  uint8_t *bytes = NULL;
  size_t length = 0;
  if (!read_call(env, info, &call) || !read_int(&call, 0, "socket", &socket) ||
      !read_bytes(&call, 1, "buffer", &bytes, &length) || !read_int(&call, 2, "flags", &flags)) {
    return NULL;
  }
  _Alignas(struct cmsghdr) char control[CMSG_SPACE(MAX_DESCRIPTOR_BYTES)];
  struct iovec vector = {bytes, length};
  struct msghdr message = {
      .msg_iov = &vector,
      .msg_iovlen = 1,
      .msg_control = control,
      .msg_controllen = sizeof control,
  };
  ssize_t received;
  do received = recvmsg(socket, &message, flags | MSG_CMSG_CLOEXEC);
  while (received < 0 && errno == EINTR);
  if (received < 0) {
    const int error = errno;
    struct text arguments = {.length = 0};
    append(&arguments, "%d, SCM_RIGHTS", socket);
    return error == EAGAIN ? NULL : throw_system(env, "recvmsg", &arguments, error);
  }
  for (struct cmsghdr *header = CMSG_FIRSTHDR(&message); header != NULL; header = CMSG_NXTHDR(&message, header)) {
    if (header->cmsg_level == SOL_SOCKET && header->cmsg_type == SCM_RIGHTS)
      return bytes_value(env, CMSG_DATA(header), header->cmsg_len - CMSG_LEN(0));
  }
  return bytes_value(env, "", 0);
}

/* closeOnExec(fd): sets FD_CLOEXEC on a descriptor that this process inherited */
napi_value close_on_exec(napi_env env, napi_callback_info info) {
  struct call call;
  double fd = 0;
  if (!read_call(env, info, &call) || !read_integer(&call, 0, "fd", 0, INT32_MAX, &fd)) return NULL;
  if (fcntl((int)fd, F_SETFD, FD_CLOEXEC) == 0) return NULL;
  const int number = errno;
  struct text arguments = {.length = 0};
  append(&arguments, "%d, F_SETFD", (int)fd);
  return throw_system(env, "fcntl", &arguments, number);
}

/* pollErrors(fd): returns the conditions that poll(2) always reports (POLLERR, POLLHUP, POLLNVAL), or 0. Does not wait. */
napi_value poll_errors(napi_env env, napi_callback_info info) {
  struct call call;
  double fd = 0;
  if (!read_call(env, info, &call) || !read_integer(&call, 0, "fd", 0, INT32_MAX, &fd)) return NULL;
  struct pollfd polled = {.fd = (int)fd, .events = 0, .revents = 0};
  return number_value(env, poll(&polled, 1, 0) > 0 ? polled.revents : 0);
}
