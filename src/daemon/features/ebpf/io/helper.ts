import { closeSync } from 'node:fs';
import { fail, type Result } from '../../../../lib/result.ts';
import type { Steps } from '../../../../lib/steps.ts';
import { attachProgram, loadProgram, nicOfLink, replaceProgram } from '../../../../sys/ebpf.ts';
import { readShelf, writeShelf } from '../../../../sys/sockets/descriptor-shelf.ts';
import { isSystemError } from '../../../../sys/system-error.ts';
import type { AgentSettings } from '../agent-settings.ts';
import { INSTRUCTIONS } from '../gate.bpf.ts';
import { loadFailureText } from '../messages.ts';
import type { HelperReport, HelperRequest } from '../protocol.ts';
import { GateState } from './gate-state.ts';

const PROGRAM_NAME = 'lbd_gate';
/** The delay after a failure to load or attach the program. Each attempt allocates the maps. */
export const RETRY_AFTER_S = 10;
const EXPIRE_EVERY_S = 300;
/** The most characters in the names of Envoy's Services that the shelf keeps, whose text has a limit. */
const MAX_ENVOY_LIST_LENGTH = 16_000;

export type HelperOptions = {
  readonly shelf: number;
  /** Why the host's own configuration does not allow the program; undefined if it does. The daemon's word is not enough. */
  readonly whyForbidden: () => string | undefined;
  readonly queryAgent: () => Promise<Result<AgentSettings, string>>;
  readonly kernelRelease: string;
  /** The seconds since the boot. */
  readonly nowS: () => number;
};

/** The text on the shelf, whose descriptors are the links followed by the maps. Later versions must be able to read it. */
type ShelfLabel = { readonly linkCount: number; readonly agent?: AgentSettings | undefined };

/** Does what the daemon has no privilege for: it queries cilium-agent, loads and attaches the gate, and fills its maps. */
export class Helper {
  readonly #options: HelperOptions;
  #links: number[];
  #state: GateState | undefined;
  #program: number | undefined;
  #agent: AgentSettings | undefined;
  #agentError: string | undefined;
  #failure: { readonly text: string; readonly atS: number } | undefined;
  #wanted: HelperRequest = {};
  #shelved = '';
  #expiredAtS = 0;

  constructor(options: HelperOptions) {
    this.#options = options;
    const { text = '{"linkCount":0}', fds = [] } = readShelf(options.shelf) ?? {};
    const { linkCount, agent } = JSON.parse(text) as ShelfLabel;
    this.#agent = agent;
    this.#links = fds.slice(0, linkCount);
    this.#state = GateState.adopt(fds.slice(linkCount), options.nowS());
    if (this.#state === undefined) for (const fd of fds.slice(linkCount)) closeSync(fd);
  }

  async pollAgent(): Promise<void> {
    const { whyForbidden, queryAgent } = this.#options;
    const refusal = this.#agent === undefined ? whyForbidden() : undefined;
    const answer = refusal === undefined ? await queryAgent() : fail(refusal);
    if (answer.ok) this.#agent = answer.value;
    else this.#agentError = answer.error;
  }

  /** Calls must not overlap. */
  *handle(request: HelperRequest): Steps<HelperReport> {
    const nowS = this.#options.nowS();
    this.#wanted = { ...this.#wanted, ...request };
    this.#state?.setTime(nowS);
    this.#state?.apply(request);
    if (request.nics !== undefined) this.#setNics(request.nics, nowS);
    this.#shelve();
    const state = this.#state;
    // Only while no node is dead, because a full map takes long enough to delay the next request.
    if (state !== undefined && nowS - this.#expiredAtS >= EXPIRE_EVERY_S && !request.redirects?.length) {
      this.#expiredAtS = nowS;
      yield* state.expire();
      // The flags of ports depend on the time, too.
      state.apply({ tracked: this.#wanted.tracked });
    }
    return {
      agent: this.#agent,
      error: this.#agent === undefined ? this.#agentError : this.#failure?.text,
      nics: this.#links.map(nicOfLink).filter((nic) => nic !== 0),
      hasOverflowed: state?.hasOverflowed,
      unansweredVips: state?.unansweredVips,
      counts:
        request.count && (state ? yield* state.count(new Set(request.count)) : { served: 0, dependent: 0 }),
    };
  }

  /** Call it when the daemon has gone, and with it the table `lbd-dead-nodes`. Everything else stays for as long as the shelf does. */
  close(): void {
    this.#state?.apply({ redirects: [] });
    for (const link of this.#links) closeSync(link);
    this.#unload();
  }

  #setNics(nics: readonly number[], nowS: number): void {
    const { kept = [], unwanted = [] } = Object.groupBy(this.#links, (link) =>
      nics.includes(nicOfLink(link)) ? 'kept' : 'unwanted',
    );
    for (const link of unwanted) closeSync(link);
    this.#links = kept;
    // Maps that have missed packets no longer list all of Cilium's connections.
    if (kept.length === 0) this.#unload();
    const missing = new Set(nics).difference(new Set(kept.map(nicOfLink)));
    if (missing.size === 0 && (this.#program !== undefined || kept.length === 0)) this.#failure = undefined;
    else if (this.#failure === undefined || nowS - this.#failure.atS >= RETRY_AFTER_S) {
      const text = this.#options.whyForbidden() ?? this.#attach(missing, nowS);
      this.#failure = text === undefined ? undefined : { text, atS: nowS };
    }
  }

  /** Loads this version's program, puts it into the existing links, and adds links to `nics`. Returns the reason for a failure. */
  #attach(nics: Iterable<number>, nowS: number): string | undefined {
    try {
      if (this.#state === undefined) {
        this.#state = GateState.create(nowS);
        this.#state.apply(this.#wanted);
      }
      const program = this.#program ?? loadProgram(PROGRAM_NAME, INSTRUCTIONS, this.#state.maps);
      this.#program = program;
      for (const link of this.#links) replaceProgram(link, program);
      for (const nic of nics) this.#links.push(attachProgram(program, nic, 'ingress', 'first'));
      return undefined;
    } catch (thrown) {
      if (!isSystemError(thrown)) throw thrown;
      return loadFailureText(thrown, this.#options.kernelRelease);
    } finally {
      // The kernel reuses the numbers of closed descriptors, so they do not show that the shelf is outdated.
      this.#shelved = '';
    }
  }

  #unload(): void {
    this.#state?.close();
    if (this.#program !== undefined) closeSync(this.#program);
    [this.#state, this.#program] = [undefined, undefined];
  }

  #shelve(): void {
    const fds = [...this.#links, ...(this.#state?.maps.map(({ fd }) => fd) ?? [])];
    const isTooLong = String(this.#agent?.envoyServices).length > MAX_ENVOY_LIST_LENGTH;
    const agent = this.#agent && { ...this.#agent, ...(isTooLong && { envoyServices: 'unknown' as const }) };
    const text = JSON.stringify({ linkCount: this.#links.length, agent } satisfies ShelfLabel);
    if (`${fds} ${text}` === this.#shelved) return;
    writeShelf(this.#options.shelf, { text, fds });
    this.#shelved = `${fds} ${text}`;
  }
}
