import { closeSync } from 'node:fs';
import { isatty } from 'node:tty';
import { dropInDirectory } from '../../../config/io/load.ts';
import { formatProblem } from '../../../config/problem.ts';
import type { ConfigProblem } from '../../../config/types.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { writeStderr } from '../../../lib/standard-streams.ts';
import { bootTimeMs, threadCpuMs } from '../../../sys/clock.ts';
import { burstEndDetector, collectGarbage, returnFreeMemory } from '../../../sys/collect-garbage.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { ServiceNotifier, takeDescriptors, watchdogIntervalMs } from '../../../sys/sd-notify.ts';
import { queryStoreUsage } from '../../../sys/systemd-store.ts';
import { tuneV8 } from '../../../sys/tune-v8.ts';
import { VerifiedStore } from '../../controllers/verified-store.ts';
import { type ConfigSource, openConfig } from '../config-map/config-source.ts';
import { configInfoOf } from '../config-origin.ts';
import { Daemon } from '../daemon.ts';
import { backOffAfterCrashes, recordCleanExit } from './crash-loop.ts';
import { exitDespitePendingRequests } from './exit.ts';
import { backOffAfterFailure, forgetFailedStarts } from './failed-start.ts';
import { stderrLine } from './journal-writer.ts';
import { createLogger, type DaemonLogger } from './logger.ts';
import { UNIT } from './restart-follows.ts';

/** How often lbd updates its line in `systemctl status`. */
const SUMMARY_EVERY_S = 5;
/** Delay of the first garbage collection. By then, startup is complete and its temporary memory is garbage. */
const FIRST_GC_MS = 4_000;
/** Random extra delay, so that hosts that started together do not pause for garbage collection at the same time. */
const GC_JITTER_MS = 1_000;
/** The delay from a garbage collection to the first return of free memory to the kernel. Most of it is free by then. */
const FIRST_TRIM_MS = 1_000;
/** The delay from a garbage collection to the second return of free memory. A burst of work has finished its writes by then. */
const SECOND_TRIM_MS = 15_000;
const STANDARD_FDS = [0, 1, 2];

export type RunOptions = {
  readonly configFile: string;
  /** lbd runs in a terminal, so remove the VIPs whenever it stops. */
  readonly foreground: boolean;
};

/**
 * Runs the daemon and handles its signals. Resolves with the exit status: 0 after a requested stop, 1 if lbd could not start.
 *
 *   SIGTERM  stops and keeps the VIPs, because a restart may follow. `lbd cleanup` or the expiry of their lifetime removes them
 *   SIGINT   stops and removes the VIPs at once, as a user at a terminal expects
 *   SIGHUP   reloads the configuration; an invalid one changes nothing
 */
export async function run(options: RunOptions): Promise<number> {
  // The name in ps, top and pgrep. Otherwise every Node.js program is called MainThread.
  process.title = 'lbd';
  const opened = await openConfig(options.configFile);
  printProblems(opened.ok ? opened.value.loaded.warnings : opened.error);
  const files = [options.configFile, dropInDirectory(options.configFile)];
  if (opened.ok) files.push(opened.value.loaded.config.kubernetes.kubeconfig);
  const failure = opened.ok
    ? await serve(options, opened.value, files)
    : opened.error
        .filter(({ severity }) => severity === 'error')
        .map(formatProblem)
        .join('\n');
  recordCleanExit(process.env);
  if (failure === undefined) {
    exitDespitePendingRequests();
    return 0;
  }
  const outcome = await backOffAfterFailure(failure, files, process.env);
  return outcome === 'stopped' ? 0 : 1;
}

/** Runs the daemon until a stop signal arrives. If it cannot start, logs the reason and resolves with it. */
async function serve(
  options: RunOptions,
  source: ConfigSource,
  files: readonly string[],
): Promise<string | undefined> {
  tuneV8();
  const { config } = source.loaded;
  const logger = createLogger(config.log);
  exitOnUncaughtError(logger);
  const descriptors = takeDescriptors(process.env, closeSync);
  let daemon: Daemon;
  let notify: ServiceNotifier;
  const reloadConfig = () => reload(source, daemon, notify);
  try {
    const { lifetimeMs } = config.local;
    const onBackoff = (crashes: number, delayMs: number) => {
      logger.error({ crashes, pause_ms: delayMs }, 'daemon.crash-loop');
      logger.flush();
    };
    const crashLoop = { watched: files, lifetimeMs, nowMs: bootTimeMs(), onBackoff };
    if ((await backOffAfterCrashes(crashLoop, process.env)) === 'stopped') return undefined;
    notify = new ServiceNotifier(process.env, (error) => {
      logger.warn({ error: errorText(error) }, 'systemd.notify-failed');
    });
    const rawFdStore = {
      descriptors,
      keep: (name: string, fd: number) => notify.keepDescriptor(name, fd),
      drop: (name: string) => notify.dropDescriptor(name),
    };
    const fdStore = new VerifiedStore(
      rawFdStore,
      process.env['NOTIFY_SOCKET'] ? () => queryStoreUsage(UNIT) : undefined,
      logger,
    );
    daemon = new Daemon({
      configFile: options.configFile,
      source,
      fdStore,
      logger,
      reload: reloadConfig,
      extendStop: (ms) => notify.extendTimeout(ms),
    });
  } catch (error) {
    return reportStartFailure(error, logger);
  }
  // Handle a stop signal during startup too, so that lbd still notifies the other hosts.
  const stop = listenForStop();
  // A terminal that closes sends SIGHUP too, and is no terminal afterwards.
  const terminals = options.foreground ? STANDARD_FDS.filter(isatty) : [];
  const onHangup = () => (terminals.every(isatty) ? reloadConfig() : stop.request('SIGHUP'));
  // Install the handler before the start, or SIGHUP would kill the process. A reload during startup is then applied too.
  process.on('SIGHUP', onHangup);
  try {
    await daemon.start();
  } catch (error) {
    const failure = reportStartFailure(error, logger);
    // Stop the controllers that did start. Otherwise the process would stay alive and keep another lbd from starting.
    await daemon.stop('leave');
    process.off('SIGHUP', onHangup);
    stop.stopListening();
    notify.close();
    logger.flush();
    return stop.wasReceived() ? undefined : failure;
  }
  forgetFailedStarts(process.env);
  notify.ready();
  const stopNotifying = startSystemdUpdates(daemon, notify);
  const signal = await stop.signal;
  stopNotifying();
  notify.stopping();
  logger.prepareForExit();
  await daemon.stop(options.foreground || signal === 'SIGINT' ? 'remove' : 'leave');
  notify.close();
  logger.flush();
  return undefined;
}

/** Logs and returns the reason why lbd cannot start. Rethrows anything but an `LbdError`, because that is a bug. */
function reportStartFailure(error: unknown, logger: DaemonLogger): string {
  if (!(error instanceof LbdError)) throw error;
  logger.prepareForExit();
  logger.error({ ...error.fields, code: error.code, error: errorText(error) }, 'daemon.start-failed');
  logger.flush();
  return `${error.code}: ${errorText(error)}`;
}

function reload(source: ConfigSource, daemon: Daemon, notify: ServiceNotifier): void {
  notify.reloading();
  const loaded = source.reload();
  if (loaded.ok) daemon.reconfigure(loaded.value.config, configInfoOf(loaded.value));
  else daemon.refuseReload(loaded.error);
  notify.ready();
}

/** Feeds systemd's status line and watchdog from the event loop, so that a hung loop causes a restart. Returns a stop function. */
function startSystemdUpdates(daemon: Daemon, notify: ServiceNotifier): () => void {
  let lastStatusText: string | undefined;
  const sendStatus = () => {
    const text = daemon.summary();
    if (text !== lastStatusText) notify.status(text);
    lastStatusText = text;
  };
  sendStatus();
  /** The timers are unref'd, so that they do not keep a stopped process alive. */
  const reclaimMemory = (afterMs: number): void => {
    setTimeout(collectGarbage, afterMs).unref();
    setTimeout(returnFreeMemory, afterMs + FIRST_TRIM_MS).unref();
    setTimeout(returnFreeMemory, afterMs + SECOND_TRIM_MS).unref();
  };
  reclaimMemory(FIRST_GC_MS + Math.random() * GC_JITTER_MS);
  const isBurstOver = burstEndDetector(threadCpuMs());
  const stopNotifying = pollEvery(SUMMARY_EVERY_S, () => {
    sendStatus();
    if (isBurstOver(threadCpuMs())) reclaimMemory(0);
  });
  const intervalMs = watchdogIntervalMs(process.env);
  const watchdog = intervalMs === undefined ? undefined : setInterval(() => notify.watchdog(), intervalMs);
  return () => {
    stopNotifying();
    clearInterval(watchdog);
  };
}

type StopSignal = {
  readonly signal: Promise<NodeJS.Signals>;
  readonly wasReceived: () => boolean;
  /** Stops as if a stop signal had arrived. */
  readonly request: (signal: NodeJS.Signals) => void;
  /** Restores the default handling of the stop signals. */
  readonly stopListening: () => void;
};

function listenForStop(): StopSignal {
  const { promise, resolve } = Promise.withResolvers<NodeJS.Signals>();
  let wasReceived = false;
  const onStop = (signal: NodeJS.Signals): void => {
    wasReceived = true;
    resolve(signal);
  };
  const signals = ['SIGTERM', 'SIGINT'] as const;
  for (const signal of signals) process.once(signal, onStop);
  const stopListening = (): void => {
    for (const signal of signals) process.off(signal, onStop);
  };
  return { signal: promise, wasReceived: () => wasReceived, request: onStop, stopListening };
}

/** On an uncaught exception, logs the stack and exits. The restarted process reconciles. */
function exitOnUncaughtError(logger: DaemonLogger): void {
  process.on('uncaughtException', (error, origin) => {
    logger.error({ error: errorText(error), stack: error.stack, origin }, 'daemon.crashed');
    logger.flush();
    process.exit(70);
  });
}

function printProblems(problems: readonly ConfigProblem[]): void {
  for (const problem of problems) {
    const level = problem.severity === 'error' ? 'error' : 'warn';
    writeStderr(stderrLine(level, formatProblem(problem)));
  }
}
