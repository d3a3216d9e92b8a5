/**
 * Enforces the sysctls from `sysctl-plan.ts` on the watched NICs. rtnetlink does not report their changes (RTM_NEWNETCONF does
 * not cover ARP). `SysctlWatch` detects most writes, and lbd polls every second for the rest. lbd does not restore the
 * ARP sysctls when it stops; see docs/design/host-network.md. It restores src_valid_mark when a NIC no longer needs it.
 */

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { errorText } from '../../lib/errors.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { readSysctlNumber, sysctlPath, writeSysctl } from '../../sys/sysctl.ts';
import {
  ALL_INTERFACES,
  isAsExpected,
  nicsOfKey,
  planSysctls,
  SYSCTL_KEYS,
  type SysctlFinding,
  type SysctlId,
  type SysctlNeeds,
  type SysctlReading,
  type SysctlWrite,
  sysctlName,
} from '../sysctl-plan.ts';
import { parseSysctlName, planRestore } from '../sysctl-restore.ts';
import type { SysctlState } from '../types.ts';
import { SysctlWatch } from './sysctl-watch.ts';

const POLL_EVERY_S = 1;
/** After this many polls without a change, lbd sets up its inotify watches again, because the sysctl files may have new inodes. */
const POLLS_PER_FULL_CHECK = 30;
/** The minimum time between checks triggered by a sysctl write, so that a program that keeps changing one cannot exhaust the CPU. */
const CHECK_SOON_INTERVAL_MS = 50;

export type SysctlGuardOptions = {
  readonly logger: Logger;
  /** The values that the sysctls had before an earlier lbd process changed them, by sysctl name. */
  readonly originals?: ReadonlyMap<string, string>;
  /** If false, lbd only reports wrong ARP sysctls, and never writes them. */
  readonly enforce: boolean;
  /** Called when lbd changes a sysctl for the first time, so that the caller can save its original value (`originals()`). */
  readonly onOriginalsChanged?: () => void;
  /** Replaces /proc/sys, for tests. */
  readonly root?: string;
};

export class SysctlGuard {
  readonly #logger: Logger;
  readonly #onOriginalsChanged: () => void;
  readonly #root: string | undefined;
  readonly #originalValues: Map<string, string>;
  #isEnforcing: boolean;
  /** The names of the sysctls that were correct at the last check. If one is wrong now, lbd logs that another program changed it. */
  #correctSysctls: ReadonlySet<string> = new Set();
  readonly #driftCounts = new Map<string, number>();
  readonly #writeErrors = new Map<string, string>();
  #interfaces: readonly string[] = [];
  /** Undefined before the first call of `watch()`. */
  #needs: SysctlNeeds | undefined;
  #findings: readonly SysctlFinding[] = [];
  /** Each sysctl's last value by path, so that polls can detect changes. Undefined while any sysctl needs correcting. */
  #lastValues: ReadonlyMap<string, number | undefined> | undefined;
  #stopPolling: () => void = () => {};
  readonly #inotifyWatch: SysctlWatch;
  #deferredCheckTimer: NodeJS.Timeout | undefined;
  #checkedAtMs = Number.NEGATIVE_INFINITY;
  #pollsSinceCheck = 0;

  constructor(options: SysctlGuardOptions) {
    this.#logger = options.logger;
    this.#onOriginalsChanged = options.onOriginalsChanged ?? (() => {});
    this.#root = options.root;
    this.#isEnforcing = options.enforce;
    this.#originalValues = new Map(options.originals);
    this.#inotifyWatch = new SysctlWatch({ logger: options.logger, onWrite: () => this.checkSoon() });
  }

  /** Corrects the named NICs' sysctls now, and keeps them correct. Other NICs are left alone. Cheap if the NICs are unchanged. */
  watch(interfaces: readonly string[], needs: SysctlNeeds = {}): void {
    const wanted = [...new Set(interfaces)].sort();
    if (JSON.stringify([wanted, needs]) === JSON.stringify([this.#interfaces, this.#needs])) return;
    this.#interfaces = wanted;
    this.#needs = needs;
    this.#restoreUnusedMarks();
    this.#stopPolling();
    this.check();
    if (this.#sysctls().length > 0) this.#stopPolling = pollEvery(POLL_EVERY_S, () => this.#poll());
  }

  /** Restores src_valid_mark on the NICs that no longer need it, including those that an earlier lbd process changed. */
  #restoreUnusedMarks(): void {
    for (const [key, original] of this.#originalValues) {
      const sysctl = parseSysctlName(key);
      if (sysctl?.key !== 'src_valid_mark' || this.#needs?.markedNics?.includes(sysctl.interface)) continue;
      this.#correctSysctls = this.#correctSysctls.difference(new Set([key]));
      for (const write of planRestore(new Map([[key, original]]), (each) => this.#read(each)))
        this.#write(write);
      if (this.#writeErrors.has(key)) continue;
      this.#originalValues.delete(key);
      this.#onOriginalsChanged();
    }
  }

  /** Checks and corrects the sysctls, with a rate limit. For frequent events such as a sysctl write or a link change. */
  checkSoon(): void {
    if (this.#deferredCheckTimer !== undefined) return;
    const delayMs = this.#checkedAtMs + CHECK_SOON_INTERVAL_MS - performance.now();
    if (delayMs <= 0) return this.check();
    this.#deferredCheckTimer = setTimeout(() => this.check(), delayMs).unref();
  }

  setEnforce(enforce: boolean): void {
    if (enforce === this.#isEnforcing) return;
    this.#isEnforcing = enforce;
    this.check();
  }

  /** Reads all watched sysctls, and corrects the wrong ones. */
  check(): void {
    clearTimeout(this.#deferredCheckTimer);
    this.#deferredCheckTimer = undefined;
    this.#checkedAtMs = performance.now();
    this.#pollsSinceCheck = 0;
    // Set up the inotify watches before reading the sysctls, so that no write is missed.
    this.#inotifyWatch.setPaths(this.#sysctls().map((sysctl) => this.#pathOf(sysctl)));
    const plan = this.#plan();
    const writes = this.#isEnforcing ? plan.writes : [];
    for (const write of writes) this.#write(write);
    this.#findings = writes.length === 0 ? plan.findings : this.#plan().findings;
    this.#updateCorrectKeys(new Set(writes.map(sysctlName)), this.#isEnforcing ? [] : plan.writes);
    this.#findings = this.#findings.filter((finding) => !this.#isOfDeletedNic(finding));
  }

  #isOfDeletedNic(finding: SysctlFinding): boolean {
    const exists = (name: string) => existsSync(dirname(this.#pathOf({ ...finding, interface: name })));
    return finding.error !== undefined && !exists(finding.interface) && exists(ALL_INTERFACES);
  }

  #updateCorrectKeys(written: ReadonlySet<string>, skippedWrites: readonly SysctlWrite[]): void {
    for (const key of this.#writeErrors.keys()) if (!written.has(key)) this.#writeErrors.delete(key);
    // An unreadable sysctl does not count as correct. Its NIC may come back with default values, which lbd must not log as tampering.
    const unreadable = this.#findings.filter((finding) => finding.effective === undefined);
    const incorrectKeys = new Set([...unreadable, ...skippedWrites].map(sysctlName));
    for (const key of this.#writeErrors.keys()) incorrectKeys.add(key);
    const keys = this.#sysctls().map(sysctlName);
    this.#correctSysctls = new Set(keys.filter((key) => !incorrectKeys.has(key)));
  }

  /** Each sysctl's value before lbd first changed it, by name, to be saved across restarts. */
  originals(): ReadonlyMap<string, string> {
    return this.#originalValues;
  }

  states(): readonly SysctlState[] {
    const rows = this.#findings.map((finding) => this.#statusOf(finding));
    // List a `conf.all` sysctl in the status only if lbd has had to write it.
    for (const sysctl of this.#sysctls().filter((each) => each.interface === ALL_INTERFACES)) {
      const key = sysctlName(sysctl);
      if (!this.#originalValues.has(key) && !this.#writeErrors.has(key)) continue;
      const reading = this.#read(sysctl);
      const effective = reading.kind === 'value' ? reading.value : undefined;
      const error = reading.kind === 'error' ? reading.text : undefined;
      rows.push(this.#statusOf({ ...sysctl, expected: 'at most 2', effective, error }));
    }
    return rows;
  }

  /** Stops watching the sysctls. It does not restore them: with the original values, every host would answer ARP for VIPs on kube-ipvs0. */
  close(): void {
    this.#stopPolling();
    clearTimeout(this.#deferredCheckTimer);
    this.#inotifyWatch.close();
  }

  #plan(): ReturnType<typeof planSysctls> {
    const values = new Map<string, number | undefined>();
    const plan = planSysctls(
      this.#interfaces,
      (sysctl) => {
        const reading = this.#read(sysctl);
        values.set(this.#pathOf(sysctl), reading.kind === 'value' ? reading.value : undefined);
        return reading;
      },
      this.#needs,
    );
    this.#lastValues = plan.writes.length === 0 ? values : undefined;
    return plan;
  }

  /** Checks whether a sysctl has changed since it was last read, and only then runs the more expensive `check()`. */
  #poll(): void {
    this.#pollsSinceCheck += 1;
    if (this.#pollsSinceCheck >= POLLS_PER_FULL_CHECK || !this.#isUnchanged()) this.check();
  }

  #isUnchanged(): boolean {
    if (this.#lastValues === undefined) return false;
    for (const [path, value] of this.#lastValues)
      if (value === undefined || this.#inotifyWatch.read(path) !== value) return false;
    return true;
  }

  #pathOf(sysctl: SysctlId): string {
    return sysctlPath({ family: 'ipv4', ...sysctl }, this.#root);
  }

  #sysctls(): readonly SysctlId[] {
    return SYSCTL_KEYS.flatMap((key) => {
      const names = nicsOfKey(key, this.#interfaces, this.#needs ?? {});
      return names.length === 0 ? [] : [...names, ALL_INTERFACES].map((name) => ({ interface: name, key }));
    });
  }

  #statusOf(finding: SysctlFinding): SysctlState {
    const key = sysctlName(finding);
    return {
      interface: finding.interface,
      key,
      expected: finding.expected,
      current: finding.effective === undefined ? undefined : String(finding.effective),
      before: this.#originalValues.get(key),
      drifts: this.#driftCounts.get(key) ?? 0,
      error: this.#writeErrors.get(key) ?? finding.error ?? this.#notEnforcedError(finding),
    };
  }

  #notEnforcedError(finding: SysctlFinding): string | undefined {
    if (this.#isEnforcing || finding.interface === ALL_INTERFACES || isAsExpected(finding)) return undefined;
    const { effective, expected } = finding;
    const key = sysctlName(finding);
    return `${key} is effectively ${effective}, expected ${expected}: lbd does not change it because [arp] enforce_sysctls = false`;
  }

  #read(sysctl: SysctlId): SysctlReading {
    try {
      return { kind: 'value', value: readSysctlNumber({ family: 'ipv4', ...sysctl }, this.#root) };
    } catch (thrown) {
      return { kind: 'error', text: errorText(thrown) };
    }
  }

  #write(write: SysctlWrite): void {
    const key = sysctlName(write);
    const reading = this.#read(write);
    const was = reading.kind === 'value' ? String(reading.value) : undefined;
    try {
      writeSysctl({ family: 'ipv4', interface: write.interface, key: write.key }, write.value, this.#root);
    } catch (thrown) {
      if (!this.#writeErrors.has(key)) this.#logger.problemsChanged();
      this.#writeErrors.set(key, errorText(thrown));
      return;
    }
    this.#writeErrors.delete(key);
    if (this.#correctSysctls.has(key)) {
      const drifts = (this.#driftCounts.get(key) ?? 0) + 1;
      this.#driftCounts.set(key, drifts);
      this.#logger.warn({ key, was, now: write.value, drifts }, 'sysctl.drift');
    } else this.#logger.info({ key, was, now: write.value }, 'sysctl.written');
    if (was === undefined || this.#originalValues.has(key)) return;
    this.#originalValues.set(key, was);
    this.#onOriginalsChanged();
  }
}
