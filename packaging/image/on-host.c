// The image's only program besides lbd. The name under which it is called selects what it does:
//
//   on-host CMD ARG...   runs CMD on the host, as a transient systemd service
//   lbctl ARG...         the same as `on-host lbctl ARG...`
//   pause                sleeps until SIGTERM
//
// The host's systemd starts CMD, so CMD has the host's namespaces. It gets SIGHUP if this program is killed, and outlives the pod if it
// ignores that. The exit status is that of CMD, 255 if a signal killed it, or 125 if the host cannot run commands.
//
// SELinux lets neither D-Bus nor PID 1 use a pod's descriptors, which rules out systemd-run's --pipe and --pty, and StandardOutput=.
// But the shell of a service is unconfined, so it opens this program's pipes or terminal in /proc. That needs no file on any disk.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define HOST_ROOT "/host"
// With /bin and /sbin for hosts with a split /usr.
#define HOST_PATH "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
// As in chroot(1) and env(1).
#define EXIT_NOT_RUN 125
// What start_service() adds to the command's arguments, with the final NULL.
#define MAX_OWN_ARGUMENTS 16
// Standard input, output and error.
#define STREAMS 3

// The write end of a pipe to the service's shell. A line means that the terminal was resized, and its end that this program has exited.
static int control_fd = -1;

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

__attribute__((format(printf, 1, 2))) static char *format_text(const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  char *text;
  if (vasprintf(&text, format, arguments) < 0) fail("out of memory");
  va_end(arguments);
  return text;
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

// Like fork(), but the child is killed when this process exits.
static pid_t fork_child(void) {
  pid_t parent = getpid();
  pid_t child = fork();
  if (child < 0) fail("cannot start a process: %m");
  if (child == 0 && (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)) _exit(EXIT_NOT_RUN);
  return child;
}

static _Noreturn void copy_stream(int from, int to) {
  char buffer[65536];
  for (ssize_t length; (length = read(from, buffer, sizeof buffer)) > 0;)
    for (ssize_t done = 0, written; done < length; done += written)
      if ((written = write(to, buffer + done, (size_t)(length - done))) < 0) _exit(EXIT_FAILURE);
  _exit(EXIT_SUCCESS);
}

// Returns the descriptor that the host opens for a stream. A socket cannot be opened, so all but a terminal are copied through a pipe.
static int share_stream(int stream, pid_t *copier) {
  if (isatty(stream)) return stream;
  int ends[2];
  if (pipe2(ends, O_CLOEXEC) != 0) fail("cannot create a pipe: %m");
  int shared = ends[stream != STDIN_FILENO], own = ends[stream == STDIN_FILENO];
  if ((*copier = fork_child()) == 0) {
    close(shared);
    if (stream == STDIN_FILENO) copy_stream(stream, own);
    copy_stream(own, stream);
  }
  close(own);
  return shared;
}

static void report_resize(int number __attribute__((unused))) {
  int saved = errno;
  if (write(control_fd, "\n", 1) < 0) errno = saved;
}

// Returns a shell script that connects to these descriptors of this process, and then becomes the command in its arguments.
static char *service_script(const int *streams, int control) {
  // The host's /proc shows our PID in the host's namespace.
  char pid[16] = "";
  struct stat status;
  if (readlink("/proc/self", pid, sizeof pid - 1) < 0 || fstat(control, &status) != 0) fail("cannot read the host's /proc: %m");
  return format_text(
      // The pipe's inode shows that the PID has not been reused. The working directory then stays bound to this process.
      "cd /proc/%s/fd && [ \"$(readlink %d)\" = 'pipe:[%ju]' ] && command exec 3<./%d <./%d >./%d 2>./%d && cd / || exit %d; "
      "command -v \"$1\" >/dev/null || { echo \"$1 is not installed on this host\" >&2; exit 1; }; "
      // systemd stops this subshell when the command has exited.
      "{ while read -r line; do kill -s WINCH $$; done; kill -s HUP $$; } <&3 & "
      "exec \"$@\" 3<&-",
      pid, control, (uintmax_t)status.st_ino, control, streams[0], streams[1], streams[2], EXIT_NOT_RUN);
}

static _Noreturn void start_service(const char *script, const char *command, int count, char **arguments) {
  // The default name may contain our PID, which is not unique on the host.
  uint64_t id;
  if (getrandom(&id, sizeof id, 0) != sizeof id) fail("cannot get a random number: %m");

  char **line = allocate((size_t)count + MAX_OWN_ARGUMENTS, sizeof *line);
  char **end = line;
  *end++ = "systemd-run";
  *end++ = "--quiet";
  *end++ = "--wait";
  *end++ = "--collect";
  *end++ = format_text("--unit=lbd-on-host-%016" PRIx64, id);
  // The default is the command line, which would put arguments such as tokens into the journal.
  *end++ = "--description=Command from lbd's installer pod";
  const char *terminal = getenv("TERM");
  if (terminal != NULL) *end++ = format_text("--setenv=TERM=%s", terminal);
  *end++ = "--";
  *end++ = "sh";
  *end++ = "-c";
  // systemd reports success for a service that SIGTERM killed halfway, so an outer shell turns signals into a status. Type=oneshot would
  // report the signal, but systemd-run 252 then exits with 1 for every failure.
  *end++ = escape_dollars("trap 'exit 255' TERM; sh -c \"$0\" sh \"$@\"; exit $(($? > 128 ? 255 : $?))");
  *end++ = escape_dollars(script);
  *end++ = escape_dollars(command);
  for (int index = 0; index < count; index++) *end++ = escape_dollars(arguments[index]);

  char *environment[] = {HOST_PATH, NULL};
  environ = environment;
  execvp(line[0], line);
  if (errno == ENOENT) fail("this host has no systemd-run, which is part of systemd");
  fail("cannot run the host's systemd-run: %m");
}

static _Noreturn void run_on_host(const char *command, int count, char **arguments) {
  enter_host();
  int streams[STREAMS], control[2];
  pid_t copiers[STREAMS] = {0};
  for (int stream = 0; stream < STREAMS; stream++) streams[stream] = share_stream(stream, &copiers[stream]);
  if (pipe2(control, O_CLOEXEC | O_NONBLOCK) != 0) fail("cannot create a pipe: %m");
  control_fd = control[1];
  sigaction(SIGWINCH, &(struct sigaction){.sa_handler = report_resize, .sa_flags = SA_RESTART}, NULL);

  const char *script = service_script(streams, control[0]);
  pid_t service = fork_child();
  if (service == 0) start_service(script, command, count, arguments);
  int status;
  if (waitpid(service, &status, 0) < 0) fail("cannot wait for systemd-run: %m");

  // Drop unread input, and wait until all output is copied.
  if (copiers[STDIN_FILENO] != 0) kill(copiers[STDIN_FILENO], SIGKILL);
  for (int stream = 0; stream < STREAMS; stream++)
    if (copiers[stream] != 0) close(streams[stream]);
  while (wait(NULL) > 0) continue;
  int code = WIFEXITED(status) ? WEXITSTATUS(status) : 255;
  // A shell that could not open the streams cannot say so here.
  if (code == EXIT_NOT_RUN) fail("cannot run %s as a service on this host", command);
  exit(code);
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
