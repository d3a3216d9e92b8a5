import { closeSync } from 'node:fs';
import type { Family, Ip } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { kernelBootTimeMs } from '../../../sys/clock.ts';
import { EbpfMap } from '../../../sys/ebpf.ts';
import {
  type GateRing,
  type GateSighting,
  type RingCounts,
  SIGHTING_KINDS,
  type SightingQuery,
} from '../../common/gate.ts';
import { PORT_TIMEOUTS_MS } from '../../common/observer.ts';
import {
  CLOCKS,
  decodeConnection,
  decodePort,
  decodeRingCounts,
  decodeSighting,
  FIRST_CREDIT,
  familyOfKey,
  familyOfRingNic,
  firstWord,
  MAP_SPECS,
  MAX_IDLE_S,
  movedVipKey,
  nextPortValue,
  portKey,
  portOfKey,
  RING_COUNTS,
  ringNicKey,
  ringNicValue,
  seenAtOf,
  sourceKey,
  TRIAL_CREDIT,
  vipOfKey,
  words,
} from '../gate-maps.ts';
import type { ConnectionCounts, HelperRequest, TrackedPorts } from '../protocol.ts';

/** A client may vanish, and some replies bypass the gate. So a drain waits only for connections that have sent a packet within this time. */
export const MAX_SILENCE_S = 300;
const MAX_PAUSE_S = 5;
/** The delay before a port without credit gets one SYN to try. It doubles, because a failed trial may cost a connection. */
const FIRST_TRIAL_DELAY_S = 2;
const MAX_TRIAL_DELAY_S = 64;

type Maps = Readonly<Record<keyof typeof MAP_SPECS, EbpfMap>>;
type WantedEntry = readonly [key: Uint8Array, valueOf: (old: Uint8Array | undefined) => Uint8Array];

const present = () => words(1);
const textOf = (key: Uint8Array) => Buffer.from(key).toString('latin1');

/** The gate's maps in the kernel: its settings, and the connections that it has seen. All methods throw `SystemError`. */
export class GateState {
  /** In the order in which the program expects them. */
  readonly maps: readonly EbpfMap[];
  readonly #byName: Maps;
  #nowS = 0;
  /** By the key of each redirected port that has less than its first credit. */
  #trials = new Map<string, { sinceS: number; delayS: number }>();

  private constructor(maps: readonly EbpfMap[], nowS: number) {
    this.maps = maps;
    this.#byName = Object.fromEntries(Object.keys(MAP_SPECS).map((name, at) => [name, maps[at]])) as Maps;
    this.setTime(nowS);
  }

  static create(nowS: number, inherited: readonly EbpfMap[] = []): GateState {
    const maps: EbpfMap[] = [];
    try {
      for (const spec of Object.values(MAP_SPECS).slice(inherited.length)) maps.push(EbpfMap.create(spec));
    } catch (thrown) {
      for (const { fd } of maps) closeSync(fd);
      throw thrown;
    }
    return new GateState([...inherited, ...maps], nowS);
  }

  /** Continues with the maps of an earlier helper, and adds those that its version lacked. Undefined if any has another layout. */
  static adopt(fds: readonly number[], nowS: number): GateState | undefined {
    const specs = Object.values(MAP_SPECS);
    const maps = fds.flatMap((fd, at) => (specs[at] && EbpfMap.adopt(specs[at], fd)) ?? []);
    return maps.length > 0 && maps.length === fds.length ? GateState.create(nowS, maps) : undefined;
  }

  setTime(nowS: number): void {
    this.#nowS = nowS;
    this.#byName.clocks.set(CLOCKS.now, words(nowS));
  }

  apply({ tracked, movedVips, v4Ring, v6Ring, redirects }: HelperRequest): void {
    if (tracked !== undefined) this.#track(tracked);
    if (movedVips !== undefined)
      reconcile(
        this.#byName.movedVips,
        movedVips.map(({ ip, ifIndex }) => [movedVipKey(ip, ifIndex), present]),
      );
    if (v4Ring !== undefined) this.#setRing('v4', v4Ring);
    if (v6Ring !== undefined) this.#setRing('v6', v6Ring);
    if (redirects !== undefined)
      reconcile(
        this.#byName.redirects,
        redirects.map(({ vip, port }) => [portKey(vip, port), (credit) => credit ?? words(FIRST_CREDIT)]),
      );
  }

  /** Lets ports without credit try again. Otherwise only a client that retransmits its SYN would restore the credit. */
  grantTrials(): void {
    const { redirects } = this.#byName;
    const earlier = this.#trials;
    this.#trials = new Map();
    for (const [key, value] of redirects.entries()) {
      const credit = firstWord(value);
      if (credit >= FIRST_CREDIT) continue;
      const trial = earlier.get(textOf(key)) ?? { sinceS: this.#nowS, delayS: FIRST_TRIAL_DELAY_S };
      this.#trials.set(textOf(key), trial);
      if (credit > 0) trial.sinceS = this.#nowS;
      if (this.#nowS - trial.sinceS < trial.delayS) continue;
      redirects.set(key, words(TRIAL_CREDIT));
      trial.sinceS = this.#nowS;
      trial.delayS = Math.min(2 * trial.delayS, MAX_TRIAL_DELAY_S);
    }
  }

  get hasOverflowed(): boolean {
    return this.#overflowedAtS !== 0;
  }

  get unansweredVips(): readonly Ip[] {
    const entries = this.#byName.redirects.entries().toArray();
    return entries.flatMap(([key, credit]) =>
      firstWord(credit) > TRIAL_CREDIT ? [] : (vipOfKey(key) ?? []),
    );
  }

  get ringCounts(): Readonly<Record<Family, RingCounts>> {
    const countsOf = (family: Family) =>
      decodeRingCounts(this.#byName.ringCounts.get(RING_COUNTS[family])).packets;
    return { v4: countsOf('v4'), v6: countsOf('v6') };
  }

  /** Also deletes the entries that it finds expired. `nowMs` is on the gate's clock. */
  sightings({ kind, only }: SightingQuery, nowMs = kernelBootTimeMs()): readonly GateSighting[] {
    const map = this.#byName[kind];
    const onlyKey = only && portKey(only.ip, only.port);
    const entries = onlyKey === undefined ? [...map.entries()] : [[onlyKey, map.get(onlyKey)] as const];
    return entries.flatMap(([key, value]) => {
      const [ip, sighting] = [vipOfKey(key), value && decodeSighting(value, nowMs)];
      if (ip === undefined || sighting === undefined) return [];
      if (sighting.ageMs < PORT_TIMEOUTS_MS[kind]) return { ip, port: portOfKey(key), ...sighting };
      map.delete(key);
      return [];
    });
  }

  *count(servedVips: ReadonlySet<Ip | undefined>): Steps<ConnectionCounts> {
    const counts = { served: 0, dependent: 0 };
    for (const map of [this.#byName.handshakes, this.#byName.established, this.#byName.transient])
      yield* eachInSteps(map.entries(), ([key, value]) => {
        const { seenAtS, path, isClosing, isHalfClosed } = decodeConnection(value);
        const idleS = this.#nowS - seenAtS;
        // A connection that is being opened or is half closed counts only while it sends packets.
        const maxIdleS = isClosing || map === this.#byName.handshakes ? MAX_PAUSE_S : MAX_IDLE_S;
        if (path !== 'cilium' && idleS <= maxIdleS) counts.dependent += 1;
        const isServed = map === this.#byName.established || (isHalfClosed && path !== 'forwarded');
        if (isServed && idleS <= Math.min(maxIdleS, MAX_SILENCE_S) && servedVips.has(vipOfKey(key)))
          counts.served += 1;
      });
    // A connection that has been idle since its VIP arrived has no entry yet.
    yield* eachInSteps(this.#byName.ports.entries(), ([, value]) => {
      const { arrivedAtS } = decodePort(value);
      if (arrivedAtS !== 0 && this.#nowS - arrivedAtS <= MAX_SILENCE_S) counts.dependent += 1;
    });
    // Without its gate, this host would leave the ring that brings it these connections.
    for (const key of Object.values(RING_COUNTS)) {
      const { deliveredAtS } = decodeRingCounts(this.#byName.ringCounts.get(key));
      if (deliveredAtS !== 0 && this.#nowS - deliveredAtS <= MAX_SILENCE_S) counts.dependent += 1;
    }
    return counts;
  }

  /** Forgets idle connections and old sightings, and an overflow once the connections that it missed would have expired too. */
  *expire(): Steps<void> {
    const { established, clients, clocks } = this.#byName;
    if (this.#nowS - this.#overflowedAtS > MAX_IDLE_S) clocks.set(CLOCKS.overflowedAt, words(0));
    for (const kind of SIGHTING_KINDS) this.sightings({ kind });
    for (const map of [established, clients])
      yield* eachInSteps(map.entries(), ([key, value]) => {
        if (this.#nowS - seenAtOf(value) > MAX_IDLE_S) map.delete(key);
      });
  }

  close(): void {
    for (const { fd } of this.maps) closeSync(fd);
  }

  get #overflowedAtS(): number {
    return firstWord(this.#byName.clocks.get(CLOCKS.overflowedAt));
  }

  #setRing(family: Family, { ports, nics, isJoining = false }: GateRing): void {
    const noFlood = new Uint8Array(MAP_SPECS.ringPorts.valueBytes);
    reconcile(
      this.#byName.ringPorts,
      ports.map(({ ip, port }) => [portKey(ip, port), (flood) => flood ?? noFlood]),
      (key) => familyOfKey(key) === family,
    );
    reconcile(
      this.#byName.ringNics,
      nics.map(({ ifIndex, isDelayed }) => [
        ringNicKey(family, ifIndex),
        () => ringNicValue(isDelayed, isJoining),
      ]),
      (key) => familyOfRingNic(key) === family,
    );
  }

  #track({ services, isComplete }: TrackedPorts): void {
    const ports = services.flatMap((service) => service.ports.map((port) => ({ service, port })));
    const sources = ports.flatMap(({ service, port }) =>
      (service.sources ?? [undefined]).map(
        (range): WantedEntry => [sourceKey(service.vip, port, range), present],
      ),
    );
    reconcile(this.#byName.sources, sources, () => isComplete);
    reconcile(
      this.#byName.ports,
      ports.map(({ service, port }) => [
        portKey(service.vip, port),
        (old) => nextPortValue(old, service, this.#nowS),
      ]),
      () => isComplete,
    );
  }
}

/** Writes the entries that differ, then deletes the others for which `wanted` is complete. */
function reconcile(
  map: EbpfMap,
  wanted: readonly WantedEntry[],
  isComplete = (_key: Uint8Array) => true,
): void {
  const existing = new Map(map.entries().map((entry) => [textOf(entry[0]), entry]));
  const wantedByKey = new Map(wanted.map((entry) => [textOf(entry[0]), entry]));
  for (const [text, [key, nextValue]] of wantedByKey) {
    const old = existing.get(text)?.[1];
    const value = nextValue(old);
    if (old === undefined || Buffer.compare(old, value) !== 0) map.set(key, value);
  }
  for (const [text, [key]] of existing) if (!wantedByKey.has(text) && isComplete(key)) map.delete(key);
}
