import { closeSync } from 'node:fs';
import { dropInDirectory } from '../../../config/io/load.ts';
import { formatProblem } from '../../../config/problem.ts';
import type { ConfigProblem } from '../../../config/types.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { bootTimeMs, threadCpuMs } from '../../../sys/clock.ts';
import { burstWatch, collectGarbage, returnFreeMemory } from '../../../sys/collect-garbage.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { ServiceNotifier, takeDescriptors, watchdogIntervalMs } from '../../../sys/sd-notify.ts';
import { askStoreUsage } from '../../../sys/systemd-store.ts';
import { tuneV8 } from '../../../sys/tune-v8.ts';
import { VerifiedStore } from '../../controllers/verified-store.ts';
import { type ConfigSource, openConfig } from '../config-map/config-source.ts';
import { readConfigOf } from '../config-origin.ts';
import { Daemon } from '../daemon.ts';
import { beforeStart, endedInOrder } from './crash-loop.ts';
import { afterFailedStart, forgetFailedStarts } from './failed-start.ts';
import { stderrLine } from './journal-writer.ts';
import { createLogger, type DaemonLogger } from './logger.ts';
import { UNIT } from './restart-follows.ts';

/** How often lbd updates its line in `systemctl status`. */
const SUMMARY_EVERY_S = 5;
/** By then lbd has listed and set up everything, and the memory that this took is garbage. */
const STARTED_MS = 4_000;
/** Hosts that started together should not pause for their collections at the same time. */
const SPREAD_MS = 1_000;
/** This long after a collection, most of what was collected is free memory. */
const COLLECTED_MS = 1_000;
/** The last writes after a burst of work are done, and what they needed can go as well. */
const AT_REST_MS = 15_000;

export type RunOptions = {
  readonly configFile: string;
  /** Somebody runs lbd in a terminal: remove the addresses whenever it stops. */
  readonly foreground: boolean;
};

/**
 * Runs the daemon: configuration, start, signals, stop. Resolves with the exit status: 0 after a requested stop, 1 when lbd
 * could not start.
 *
 *   SIGTERM  stops; addresses stay, because a restart may follow. `lbd cleanup` or the end of their lifetime removes them
 *   SIGINT   stops and removes the addresses at once, as a user at a terminal expects
 *   SIGHUP   reads the configuration again; an invalid one changes nothing
 */
export async function run(options: RunOptions): Promise<number> {
  // The name in ps, top and pgrep. Without it, every Node program is called MainThread.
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
  endedInOrder(process.env);
  if (failure === undefined) return 0;
  const outcome = await afterFailedStart(failure, files, process.env);
  return outcome === 'stopped' ? 0 : 1;
}

/** Runs the daemon until somebody stops it. If it cannot start, prints the reason and resolves with it. */
async function serve(
  options: RunOptions,
  source: ConfigSource,
  files: readonly string[],
): Promise<string | undefined> {
  tuneV8();
  const { config } = source.loaded;
  const logger = createLogger(config.log);
  crashLoudly(logger);
  const descriptors = takeDescriptors(process.env, closeSync);
  let daemon: Daemon;
  let notify: ServiceNotifier;
  const onHangup = () => reload(source, daemon, notify);
  try {
    const { lifetimeMs } = config.local;
    const onPause = (crashes: number, pauseMs: number) => {
      logger.error({ crashes, pause_ms: pauseMs }, 'daemon.crash-loop');
      logger.flush();
    };
    const crashLoop = { watched: files, lifetimeMs, nowMs: bootTimeMs(), onPause };
    if ((await beforeStart(crashLoop, process.env)) === 'stopped') return undefined;
    notify = new ServiceNotifier(process.env, (error) => {
      logger.warn({ error: errorText(error) }, 'systemd.notify-failed');
    });
    const unverified = {
      descriptors,
      keep: (name: string, fd: number) => notify.keepDescriptor(name, fd),
      drop: (name: string) => notify.dropDescriptor(name),
    };
    const store = new VerifiedStore(
      unverified,
      process.env['NOTIFY_SOCKET'] ? () => askStoreUsage(UNIT) : undefined,
      logger,
    );
    daemon = new Daemon({ configFile: options.configFile, source, store, logger, reload: onHangup });
  } catch (error) {
    return startFailed(error, logger);
  }
  // Handle SIGHUP before the start, or the signal would end the process. A reload during the start then applies to it.
  process.on('SIGHUP', onHangup);
  // Handle a stop during the start as well, so that lbd still tells the other hosts.
  const stop = listenForStop();
  try {
    await daemon.start();
  } catch (error) {
    const failure = startFailed(error, logger);
    // Stop the parts that have started: they would keep the process alive, and with it the host lock.
    await daemon.stop('leave');
    process.off('SIGHUP', onHangup);
    stop.listenNoMore();
    notify.close();
    logger.flush();
    return stop.hasCome() ? undefined : failure;
  }
  forgetFailedStarts(process.env);
  notify.ready();
  const stopNotifying = keepAlive(daemon, notify);
  const signal = await stop.signal;
  stopNotifying();
  notify.stopping();
  logger.ending();
  await daemon.stop(options.foreground || signal === 'SIGINT' ? 'remove' : 'leave');
  notify.close();
  logger.flush();
  return undefined;
}

/** Logs why lbd cannot start on this host, and returns it. Throws any error that is no `LbdError`, because it is a bug. */
function startFailed(error: unknown, logger: DaemonLogger): string {
  if (!(error instanceof LbdError)) throw error;
  logger.ending();
  logger.error({ ...error.fields, code: error.code, error: errorText(error) }, 'daemon.start-failed');
  logger.flush();
  return `${error.code}: ${errorText(error)}`;
}

function reload(source: ConfigSource, daemon: Daemon, notify: ServiceNotifier): void {
  notify.reloading();
  const loaded = source.reload();
  if (loaded.ok) daemon.reconfigure(loaded.value.config, readConfigOf(loaded.value));
  else daemon.refuseReload(loaded.error);
  notify.ready();
}

/**
 * Updates the status line and feeds the watchdog until the returned function is called. Both run on the event loop, so
 * systemd restarts a daemon whose loop hangs.
 */
function keepAlive(daemon: Daemon, notify: ServiceNotifier): () => void {
  let last: string | undefined;
  const sendStatus = () => {
    const text = daemon.summary();
    if (text !== last) notify.status(text);
    last = text;
  };
  sendStatus();
  /** These timers keep no process that has stopped. */
  const clean = (afterMs: number): void => {
    setTimeout(collectGarbage, afterMs).unref();
    setTimeout(returnFreeMemory, afterMs + COLLECTED_MS).unref();
    setTimeout(returnFreeMemory, afterMs + AT_REST_MS).unref();
  };
  clean(STARTED_MS + Math.random() * SPREAD_MS);
  const isBurstOver = burstWatch(threadCpuMs());
  const stopNotifying = pollEvery(SUMMARY_EVERY_S, () => {
    sendStatus();
    if (isBurstOver(threadCpuMs())) clean(0);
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
  readonly hasCome: () => boolean;
  /** After this call the signals have their default effect. */
  readonly listenNoMore: () => void;
};

function listenForStop(): StopSignal {
  const { promise, resolve } = Promise.withResolvers<NodeJS.Signals>();
  let hasCome = false;
  const onStop = (signal: NodeJS.Signals): void => {
    hasCome = true;
    resolve(signal);
  };
  const signals = ['SIGTERM', 'SIGINT'] as const;
  for (const signal of signals) process.once(signal, onStop);
  const listenNoMore = (): void => {
    for (const signal of signals) process.off(signal, onStop);
  };
  return { signal: promise, hasCome: () => hasCome, listenNoMore };
}

/** A bug ends the process with its stack in the log; the restart reconciles. */
function crashLoudly(logger: DaemonLogger): void {
  process.on('uncaughtException', (error, origin) => {
    logger.error({ error: errorText(error), stack: error.stack, origin }, 'daemon.crashed');
    logger.flush();
    process.exit(70);
  });
}

function printProblems(problems: readonly ConfigProblem[]): void {
  for (const problem of problems) {
    const level = problem.severity === 'error' ? 'error' : 'warn';
    process.stderr.write(stderrLine(level, formatProblem(problem)));
  }
}
