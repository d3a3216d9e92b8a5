import type { CheckConfig, Config, StaticAddressConfig } from '../../config/types.ts';
import type { Move } from '../../election/effects.ts';
import { expiryText, missingIps, type ServerCertificate } from '../../health-checks/certificate.ts';
import { CheckState, checkIntervalMs } from '../../health-checks/check-state.ts';
import type { GetCredentials } from '../../health-checks/io/attempt.ts';
import { Prober } from '../../health-checks/io/prober.ts';
import { isSameList } from '../../lib/comparison.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import type { AddressCheckState } from '../../placement/types.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { readRuntimeFile, writeRuntimeFile } from '../../sys/files/runtime-file.ts';
import { problem, problemIf } from '../messages/problems/problem.ts';
import type { Problem } from '../types.ts';
import type { Controller } from './controller.ts';

export type AddressCheckOptions = {
  readonly config: Pick<Config, 'addresses' | 'host'>;
  readonly isHeld: (ip: Ip) => boolean;
  /** Whether the VIP is routed, so that every host whose check passes holds it. */
  readonly isRouted: (ip: Ip) => boolean;
  readonly getCredentials: GetCredentials;
  /** Called when a health check's state may have changed, so that the new `advertised()` reaches the other hosts. */
  readonly onChange: () => void;
  /** The runtime file in which the next lbd process finds the checks that fail although this host holds their VIP. */
  readonly failingFile?: string | undefined;
  readonly logger: Logger;
};

type RunningCheck = {
  address: StaticAddressConfig & { readonly check: CheckConfig };
  readonly state: CheckState;
  readonly prober: Prober;
  /** Detects the health check's timeout. It fires at `timerAt`, which may be earlier than the timeout. */
  timeoutTimer: NodeJS.Timeout | undefined;
  timerAt: Instant;
  certificate: ServerCertificate | undefined;
  /** Why the last successful response does not prove that the server is healthy; undefined if it does. */
  weakCheckReason: string | undefined;
  /** The check has passed since lbd started, or this host already held the VIP at startup. */
  hasPassed: boolean;
  gossipedState: AddressCheckState;
};

/** Runs the health checks of `[[address]]` entries on this host. */
export class AddressCheckController implements Controller {
  readonly #options: AddressCheckOptions;
  #config: AddressCheckOptions['config'];
  readonly #checks = new Map<string, RunningCheck>();
  #gossipedStates: ReadonlyMap<string, AddressCheckState> = new Map();
  #savedAsFailing: readonly unknown[] = [];

  constructor(options: AddressCheckOptions) {
    this.#options = options;
    this.#config = options.config;
  }

  /** Starts the health checks. Call this once lbd knows which VIPs its previous run left on the host. */
  start(): void {
    const { failingFile } = this.#options;
    const saved = failingFile && readRuntimeFile(failingFile);
    if (Array.isArray(saved)) this.#savedAsFailing = saved;
    this.reconfigure(this.#config);
  }

  reconfigure(config: AddressCheckOptions['config']): void {
    this.#config = config;
    const { addresses = [], host } = config;
    const checkedAddresses = new Map<string, RunningCheck['address']>();
    for (const address of addresses) {
      const { name, check, hosts } = address;
      if (check !== undefined && appliesTo(hosts, host.name))
        checkedAddresses.set(name, { ...address, check });
    }
    for (const [name, running] of this.#checks)
      if (!checkedAddresses.has(name)) this.#stopCheck(name, running);
    let startedCount = 0;
    for (const [name, address] of checkedAddresses) {
      const existing = this.#checks.get(name);
      if (existing?.address.check.text === address.check.text) {
        existing.state.configure(address.timeoutMs);
        existing.address = address;
        this.#applyResult(existing);
      } else this.#startCheck(address, existing, startedCount++ / checkedAddresses.size);
    }
    this.#gossipStates();
  }

  /** The health check state to gossip for each `[[address]]` that this host may serve, by name. */
  advertised(): ReadonlyMap<string, AddressCheckState> {
    return this.#gossipedStates;
  }

  /** Why the check of an `[[address]]` fails here. Undefined if it passes, or if this host does not run it. */
  reason(name: string): string | undefined {
    const running = this.#checks.get(name);
    return running?.state.isPassing === false ? running.state.reason : undefined;
  }

  /** Whether the health check of each `[[address]]` passes on this host, by name. */
  states(): ReadonlyMap<string, boolean> {
    return new Map(this.#checks.entries().map(([name, { state }]) => [name, state.isPassing]));
  }

  /** The VIPs whose health check has never passed, each with the reason. A host without gossip does not add them. */
  neverPassedVips(): ReadonlyMap<Ip, string> {
    const waiting = this.#checks.values().filter(({ hasPassed }) => !hasPassed);
    return new Map(
      waiting.flatMap(({ address, state }) =>
        address.ips.map(
          (ip) => [ip, `its health check ${address.check.text} fails: ${state.reason}`] as const,
        ),
      ),
    );
  }

  hasPassed(name: string): boolean {
    return this.#checks.get(name)?.hasPassed === true;
  }

  /** Warns about server certificates that the VIP's clients reject, and about checks that pass without proving that the server is healthy. */
  problems(): readonly Problem[] {
    return [...this.#checks.values()].flatMap(({ address, certificate, state, weakCheckReason }) => {
      const args = { name: address.name, check: address.check.text };
      const expiry = certificate && expiryText(certificate, Date.now());
      const addresses = certificate && missingIps(certificate, address.ips).join(' and ');
      return [
        ...problemIf('address-certificate', expiry, { variant: 'expiry', ...args }),
        ...(addresses ? [problem('address-certificate', { variant: 'mismatch', ...args, addresses })] : []),
        ...(state.isPassing ? problemIf('check-weak', weakCheckReason, args) : []),
      ];
    });
  }

  /** Counts VIP moves that were caused by slow health check responses, for flap damping. */
  moved(moves: readonly Move[]): void {
    for (const { ip, why } of moves) {
      if (why !== 'check-late') continue;
      const running = this.#checks.values().find(({ address }) => address.ips.includes(ip));
      running?.state.recordTimeoutMove(bootTimeMs());
    }
  }

  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    return this.#checks
      .values()
      .find(({ address }) => address.ips.includes(ip))
      ?.state.damperStatus(now);
  }

  close(): void {
    for (const [name, running] of this.#checks) this.#stopCheck(name, running);
  }

  /**
   * Starts a health check. After a reload, it starts out with the result of `previous`, the check that it replaces. `stagger` delays
   * the first probe by that fraction of the probe interval, so that checks do not all probe at once.
   */
  #startCheck(address: RunningCheck['address'], previous: RunningCheck | undefined, stagger: number): void {
    const { name, check, timeoutMs } = address;
    if (previous !== undefined) this.#stopCheck(name, previous);
    const isHeld = this.#heldCount(address) > 0;
    const isPassing = previous?.state.isPassing ?? (isHeld && !this.#savedAsFailing.includes(name));
    const state = new CheckState(timeoutMs, isPassing, bootTimeMs());
    state.setHeldCount(this.#heldCount(address), bootTimeMs());
    const prober = new Prober({
      check,
      everyMs: () => checkIntervalMs(running.address.timeoutMs),
      delayMs: stagger * checkIntervalMs(timeoutMs),
      getCredentials: this.#options.getCredentials,
      onResult: (response) => {
        const now = bootTimeMs();
        this.#updateHeldCount(running, now);
        state.recordResult(response, now);
        if (response.outcome === 'good') this.#noteWeakness(running, response.weakness);
        this.#applyResult(running);
      },
      onCertificate: (certificate) => {
        running.certificate = certificate;
      },
    });
    const running: RunningCheck = {
      address,
      state,
      prober,
      timeoutTimer: undefined,
      timerAt: NEVER,
      certificate: undefined,
      weakCheckReason: undefined,
      hasPassed: previous?.hasPassed ?? isHeld,
      gossipedState: isPassing ? 'able' : 'unable',
    };
    this.#checks.set(name, running);
    this.#applyResult(running);
  }

  #stopCheck(name: string, { prober, timeoutTimer }: RunningCheck): void {
    prober.close();
    clearTimeout(timeoutTimer);
    this.#checks.delete(name);
  }

  /** Logs and gossips the health check's result if it has changed. Also makes sure that the timer fires by the check's next timeout. */
  #applyResult(running: RunningCheck): void {
    const { state, gossipedState: previous } = running;
    const { isPassing, advertised } = state;
    running.hasPassed ||= isPassing;
    const deadline = state.deadline();
    if (deadline < running.timerAt) {
      clearTimeout(running.timeoutTimer);
      running.timerAt = deadline;
      running.timeoutTimer = setTimeout(
        () => this.#onDeadline(running),
        Math.max(0, deadline - bootTimeMs()),
      );
    }
    if (advertised === previous) return;
    running.gossipedState = advertised;
    this.#options.logger.problemsChanged();
    this.#gossipStates();
  }

  #noteWeakness(running: RunningCheck, reason: string | undefined): void {
    if (reason !== running.weakCheckReason) this.#options.logger.problemsChanged();
    running.weakCheckReason = reason;
  }

  #updateHeldCount({ address, state }: RunningCheck, now: Instant): void {
    const hasLost = state.setHeldCount(this.#heldCount(address), now);
    // Count the loss of a routed VIP as a move, for flap damping. Only layer 2 VIPs have an election that reports moves.
    if (hasLost && address.ips.some((ip) => this.#options.isRouted(ip))) state.recordTimeoutMove(now);
  }

  #heldCount({ ips }: RunningCheck['address']): number {
    return ips.filter((ip) => this.#options.isHeld(ip)).length;
  }

  #onDeadline(running: RunningCheck): void {
    running.timerAt = NEVER;
    const now = bootTimeMs();
    this.#updateHeldCount(running, now);
    running.state.checkDeadline(now);
    this.#applyResult(running);
  }

  #gossipStates(): void {
    const { addresses = [], host } = this.#config;
    const states = new Map<string, AddressCheckState>();
    for (const { name, hosts } of addresses)
      if (appliesTo(hosts, host.name)) states.set(name, this.#checks.get(name)?.gossipedState ?? 'able');
    const isSame =
      states.size === this.#gossipedStates.size &&
      states.entries().every(([name, state]) => this.#gossipedStates.get(name) === state);
    if (isSame) return;
    this.#gossipedStates = states;
    this.#options.onChange();
    this.#saveFailing();
  }

  /** If a restarted host assumed that a failing check passes, other hosts on which it fails too would give their VIPs up. */
  #saveFailing(): void {
    const { failingFile } = this.#options;
    const names = [...this.#checks].flatMap(([name, { state, address }]) =>
      !state.isPassing && this.#heldCount(address) > 0 ? name : [],
    );
    if (failingFile === undefined || isSameList(names, this.#savedAsFailing)) return;
    this.#savedAsFailing = names;
    writeRuntimeFile(failingFile, names);
  }
}
