// The image's only program besides lbd. The name under which it is called selects what it does:
//
//   on-host CMD ARG...   runs CMD on the host, as a transient systemd service
//   lbctl ARG...         the same as `on-host lbctl ARG...`
//   pause                sleeps until SIGTERM
//
// The host's systemd starts CMD, so CMD has the host's namespaces and outlives the pod. The exit status is that of CMD, 255 if a signal
// killed it, or 125 if the host cannot run commands.
#define _GNU_SOURCE
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/wait.h>
#include <unistd.h>

#define HOST_ROOT "/host"
// With /bin and /sbin for hosts with a split /usr.
#define HOST_PATH "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
// As in chroot(1) and env(1).
#define EXIT_NOT_RUN 125
// What run_on_host() adds to the command's arguments, with the final NULL.
#define MAX_OWN_ARGUMENTS 16

__attribute__((format(printf, 1, 2))) static _Noreturn void fail(const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  fprintf(stderr, "%s: ", program_invocation_short_name);
  vfprintf(stderr, format, arguments);
  fputc('\n', stderr);
  va_end(arguments);
  exit(EXIT_NOT_RUN);
}

static void *allocate(size_t count, size_t size) {
  void *memory = calloc(count, size);
  if (memory == NULL) fail("out of memory");
  return memory;
}

// systemd expands $NAME in arguments. --expand-environment=no needs systemd 254, and "$$" works with all versions.
static char *escape_dollars(const char *text) {
  char *escaped = allocate(strlen(text) + 1, 2);
  for (char *end = escaped; *text != '\0'; text++) {
    if (*text == '$') *end++ = '$';
    *end++ = *text;
  }
  return escaped;
}

static void enter_host(void) {
  if (chroot(HOST_ROOT) != 0 || chdir("/") != 0)
    fail("cannot enter " HOST_ROOT ": %m. This command needs the installer's pod, which has the host's / there and CAP_SYS_CHROOT");
  // The test of sd_booted(3).
  if (access("/run/systemd/system", F_OK) != 0) fail("this host does not run systemd, which lbd needs");
  // systemd-run --wait always uses the bus. systemd's private socket would not work from another PID namespace anyway.
  if (access("/run/dbus/system_bus_socket", F_OK) != 0) fail("this host has no D-Bus system bus: install and start dbus");
}

static _Noreturn void run_on_host(char *command, int count, char **arguments) {
  enter_host();
  // The default name may contain our PID, which is not unique on the host.
  uint64_t id;
  if (getrandom(&id, sizeof id, 0) != sizeof id) fail("cannot get a random number: %m");
  char unit[64];
  snprintf(unit, sizeof unit, "--unit=lbd-on-host-%016" PRIx64, id);

  char **line = allocate((size_t)count + MAX_OWN_ARGUMENTS, sizeof *line);
  char **end = line;
  *end++ = "systemd-run";
  *end++ = "--quiet";
  *end++ = "--wait";
  *end++ = "--collect";
  *end++ = unit;
  // The default is the command line, which would put arguments such as tokens into the journal.
  *end++ = "--description=Command from lbd's installer pod";
  if (isatty(STDIN_FILENO) && isatty(STDOUT_FILENO) && isatty(STDERR_FILENO)) {
    *end++ = "--pty";
  } else {
    *end++ = "--pipe";
    // Other types report success for a command that SIGTERM killed halfway. Not with --pty: newer versions of systemd-run forward the
    // terminal only when the start job is done, which for this type is when the command has exited.
    *end++ = "--service-type=oneshot";
  }
  *end++ = "--";
  *end++ = command;
  for (int index = 0; index < count; index++) *end++ = escape_dollars(arguments[index]);

  char *environment[] = {HOST_PATH, NULL, NULL};
  const char *terminal = getenv("TERM");
  if (terminal != NULL && asprintf(&environment[1], "TERM=%s", terminal) < 0) fail("out of memory");
  environ = environment;
  execvp(line[0], line);
  if (errno == ENOENT) fail("this host has no systemd-run, which is part of systemd");
  fail("cannot run the host's systemd-run: %m");
}

// As PID 1 of the container, this inherits orphans, and gets only the signals that it blocks or handles.
static int sleep_until_stopped(void) {
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGCHLD);
  sigaddset(&signals, SIGINT);
  sigaddset(&signals, SIGTERM);
  sigprocmask(SIG_BLOCK, &signals, NULL);
  for (;;) {
    while (waitpid(-1, NULL, WNOHANG) > 0) continue;
    int received = sigwaitinfo(&signals, NULL);
    if (received == SIGINT || received == SIGTERM) return EXIT_SUCCESS;
  }
}

int main(int argc, char **argv) {
  if (strcmp(program_invocation_short_name, "pause") == 0) return sleep_until_stopped();
  if (strcmp(program_invocation_short_name, "lbctl") == 0) run_on_host("lbctl", argc - 1, argv + 1);
  if (argc < 2) fail("expected a command: on-host COMMAND [ARGUMENT...]");
  run_on_host(argv[1], argc - 2, argv + 2);
}
