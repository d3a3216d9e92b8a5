import { closeSync } from 'node:fs';
import type { Ip } from '../../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../../lib/steps.ts';
import { EbpfMap } from '../../../../sys/ebpf.ts';
import {
  CLOCKS,
  decodeConnection,
  decodePort,
  FIRST_CREDIT,
  firstWord,
  MAP_SPECS,
  MAX_IDLE_S,
  movedVipKey,
  nextPortValue,
  portKey,
  sourceKey,
  vipOfKey,
  words,
} from '../gate-maps.ts';
import type { ConnectionCounts, HelperRequest, TrackedPorts } from '../protocol.ts';

/** The gate does not see a reset by the server. So a drain waits only for connections that have sent a packet within this time. */
export const MAX_SILENCE_S = 300;
const MAX_PAUSE_S = 5;

type Maps = Readonly<Record<keyof typeof MAP_SPECS, EbpfMap>>;
type WantedEntry = readonly [key: Uint8Array, valueOf: (old: Uint8Array | undefined) => Uint8Array];

const present = () => words(1);

/** The gate's maps in the kernel: its settings, and the connections that it has seen. All methods throw `SystemError`. */
export class GateState {
  /** In the order in which the program expects them. */
  readonly maps: readonly EbpfMap[];
  readonly #byName: Maps;
  #nowS = 0;

  private constructor(maps: readonly EbpfMap[], nowS: number) {
    this.maps = maps;
    this.#byName = Object.fromEntries(Object.keys(MAP_SPECS).map((name, at) => [name, maps[at]])) as Maps;
    this.setTime(nowS);
  }

  static create(nowS: number): GateState {
    const maps: EbpfMap[] = [];
    try {
      for (const spec of Object.values(MAP_SPECS)) maps.push(EbpfMap.create(spec));
    } catch (thrown) {
      for (const { fd } of maps) closeSync(fd);
      throw thrown;
    }
    return new GateState(maps, nowS);
  }

  /** Continues with the maps of an earlier helper. Undefined if they are those of a version with other maps. */
  static adopt(fds: readonly number[], nowS: number): GateState | undefined {
    const specs = Object.values(MAP_SPECS);
    const maps = fds.flatMap((fd, at) => (specs[at] && EbpfMap.adopt(specs[at], fd)) ?? []);
    return maps.length === specs.length && fds.length === specs.length
      ? new GateState(maps, nowS)
      : undefined;
  }

  setTime(nowS: number): void {
    this.#nowS = nowS;
    this.#byName.clocks.set(CLOCKS.now, words(nowS));
  }

  apply({ tracked, movedVips, redirects }: HelperRequest): void {
    if (tracked !== undefined) this.#track(tracked);
    if (movedVips !== undefined)
      reconcile(
        this.#byName.movedVips,
        movedVips.map(({ ip, ifIndex }) => [movedVipKey(ip, ifIndex), present]),
      );
    if (redirects !== undefined)
      reconcile(
        this.#byName.redirects,
        redirects.map(({ vip, port }) => [portKey(vip, port), (credit) => credit ?? words(FIRST_CREDIT)]),
      );
  }

  get hasOverflowed(): boolean {
    return this.#overflowedAtS !== 0;
  }

  get unansweredVips(): readonly Ip[] {
    const entries = this.#byName.redirects.entries().toArray();
    return entries.flatMap(([key, credit]) => (firstWord(credit) > 0 ? [] : (vipOfKey(key) ?? [])));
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
    return counts;
  }

  /** Forgets idle connections, and an overflow once the connections that it missed would have expired too. */
  *expire(): Steps<void> {
    const { established, clocks } = this.#byName;
    if (this.#nowS - this.#overflowedAtS > MAX_IDLE_S) clocks.set(CLOCKS.overflowedAt, words(0));
    yield* eachInSteps(established.entries(), ([key, value]) => {
      if (this.#nowS - decodeConnection(value).seenAtS > MAX_IDLE_S) established.delete(key);
    });
  }

  close(): void {
    for (const { fd } of this.maps) closeSync(fd);
  }

  get #overflowedAtS(): number {
    return firstWord(this.#byName.clocks.get(CLOCKS.overflowedAt));
  }

  #track({ services, isComplete }: TrackedPorts): void {
    const ports = services.flatMap((service) => service.ports.map((port) => ({ service, port })));
    const sources = ports.flatMap(({ service, port }) =>
      (service.sources ?? [undefined]).map(
        (range): WantedEntry => [sourceKey(service.vip, port, range), present],
      ),
    );
    reconcile(this.#byName.sources, sources, isComplete);
    reconcile(
      this.#byName.ports,
      ports.map(({ service, port }) => [
        portKey(service.vip, port),
        (old) => nextPortValue(old, service, this.#nowS),
      ]),
      isComplete,
    );
  }
}

/** Writes the entries that differ, then deletes all others if `wanted` is complete. */
function reconcile(map: EbpfMap, wanted: readonly WantedEntry[], isComplete = true): void {
  const textOf = (key: Uint8Array) => Buffer.from(key).toString('latin1');
  const existing = new Map(map.entries().map((entry) => [textOf(entry[0]), entry]));
  const wantedByKey = new Map(wanted.map((entry) => [textOf(entry[0]), entry]));
  for (const [text, [key, nextValue]] of wantedByKey) {
    const old = existing.get(text)?.[1];
    const value = nextValue(old);
    if (old === undefined || Buffer.compare(old, value) !== 0) map.set(key, value);
  }
  if (isComplete) for (const [text, [key]] of existing) if (!wantedByKey.has(text)) map.delete(key);
}
