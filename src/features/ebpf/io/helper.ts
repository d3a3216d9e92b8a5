import { closeSync } from 'node:fs';
import type { Result } from '../../../lib/result.ts';
import type { Steps } from '../../../lib/steps.ts';
import { readShelf, writeShelf } from '../../../sys/sockets/descriptor-shelf.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import type { AgentSettings } from '../agent-settings.ts';
import { loadFailureText, whyNotBeside } from '../messages.ts';
import type { HelperReport, HelperRequest } from '../protocol.ts';
import { Attachment } from './attachment.ts';
import { GateState } from './gate-state.ts';

/** The delay after a failure to load or attach the program. It doubles while the kernel refuses, because each attempt allocates the maps. */
export const RETRY_AFTER_S = 10;
const MAX_RETRY_AFTER_S = 640;
const EXPIRE_EVERY_S = 300;
/** The most characters in the names of Envoy's Services that the shelf keeps, whose text has a limit. */
const MAX_ENVOY_LIST_LENGTH = 16_000;

export type HelperOptions = {
  readonly shelf: number;
  /** `[ebpf] enabled` in the host's own configuration, or why that does not allow the program. The daemon's word is not enough. */
  readonly readEnabled: () => Result<true | 'auto', string>;
  readonly queryAgent: () => Promise<Result<AgentSettings, string>>;
  readonly kernelRelease: string;
  /** The seconds since the boot. */
  readonly nowS: () => number;
};

/** The text on the shelf, whose descriptors are the ingress links, the maps and the egress links. An upgrade must be able to read it. */
type ShelfLabel = {
  readonly linkCount: number;
  readonly egressLinkCount: number;
  readonly agent?: AgentSettings | undefined;
};

/** Does what the daemon has no privilege for: it queries cilium-agent, loads and attaches the gate, and fills its maps. */
export class Helper {
  readonly #options: HelperOptions;
  readonly #ingress: Attachment;
  readonly #egress: Attachment;
  #state: GateState | undefined;
  #agent: AgentSettings | undefined;
  #agentError: string | undefined;
  #lastQuery: HelperReport['lastQuery'];
  #failure: { readonly text: string; readonly atS: number; readonly delayS: number } | undefined;
  #wanted: HelperRequest = {};
  #shelved = '';
  #expiredAtS = 0;

  constructor(options: HelperOptions) {
    this.#options = options;
    const { text = '{"linkCount":0,"egressLinkCount":0}', fds = [] } = readShelf(options.shelf) ?? {};
    const { linkCount, egressLinkCount, agent } = JSON.parse(text) as ShelfLabel;
    this.#agent = agent;
    const maps = fds.slice(linkCount, fds.length - egressLinkCount);
    this.#ingress = new Attachment('ingress', fds.slice(0, linkCount));
    this.#egress = new Attachment('egress', fds.slice(linkCount + maps.length));
    this.#state = GateState.adopt(maps, options.nowS());
    if (this.#state === undefined) for (const fd of maps) closeSync(fd);
  }

  async pollAgent(): Promise<void> {
    const { readEnabled, queryAgent, nowS } = this.#options;
    const enabled = this.#agent === undefined ? readEnabled() : undefined;
    const answer = enabled?.ok === false ? enabled : await queryAgent();
    if (answer.ok) this.#agent = answer.value;
    else this.#agentError = answer.error;
    const answeredAtS = answer.ok ? nowS() : (this.#lastQuery?.answeredAtS ?? 0);
    this.#lastQuery = { isAnswered: answer.ok, answeredAtS };
  }

  /** Calls must not overlap. */
  *handle(request: HelperRequest): Steps<HelperReport> {
    if (request.observe !== undefined)
      return { nics: [], sightings: this.#state?.sightings(request.observe) };
    const nowS = this.#options.nowS();
    this.#wanted = { ...this.#wanted, ...request };
    this.#state?.setTime(nowS);
    this.#state?.apply(request);
    this.#state?.grantTrials();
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
      lastQuery: this.#lastQuery,
      error: this.#agent === undefined ? this.#agentError : this.#failure?.text,
      nics: this.#ingress.nics,
      hasOverflowed: state?.hasOverflowed,
      unansweredVips: state?.unansweredVips,
      ringCounts: state?.ringCounts,
      counts:
        request.count && (state ? yield* state.count(new Set(request.count)) : { served: 0, dependent: 0 }),
    };
  }

  /** Call it when the daemon has gone, and with it the table `lbd-dead-nodes`. Everything else stays for as long as the shelf does. */
  close(): void {
    this.#state?.apply({ redirects: [] });
    this.#unload();
  }

  #setNics(nics: readonly number[], nowS: number): void {
    this.#ingress.keepOnly(nics);
    this.#egress.keepOnly(nics);
    // Maps that have missed packets no longer list all of Cilium's connections.
    if (this.#ingress.links.length === 0) this.#unload();
    if (this.#ingress.covers(nics) && this.#egress.covers(nics)) this.#failure = undefined;
    else if (this.#failure === undefined || nowS - this.#failure.atS >= this.#failure.delayS) {
      const refusal = this.#whyForbidden();
      const text = refusal ?? this.#attach(nics, nowS);
      const doubledS = refusal === undefined && this.#failure ? 2 * this.#failure.delayS : RETRY_AFTER_S;
      const delayS = Math.min(doubledS, MAX_RETRY_AFTER_S);
      this.#failure = text === undefined ? undefined : { text, atS: nowS, delayS };
    }
  }

  #whyForbidden(): string | undefined {
    const enabled = this.#options.readEnabled();
    if (!enabled.ok) return enabled.error;
    if (enabled.value === true) return undefined;
    return this.#agent === undefined
      ? 'cilium-agent has not answered'
      : whyNotBeside(this.#agent, enabled.value);
  }

  /** Returns the reason for a failure. */
  #attach(nics: readonly number[], nowS: number): string | undefined {
    try {
      if (this.#state === undefined) {
        this.#state = GateState.create(nowS);
        this.#state.apply(this.#wanted);
      }
      this.#ingress.attach(nics, this.#state.maps);
      this.#egress.attach(nics, this.#state.maps);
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
    this.#state = undefined;
    this.#ingress.close();
    this.#egress.close();
  }

  #shelve(): void {
    const fds = [
      ...this.#ingress.links,
      ...(this.#state?.maps.map(({ fd }) => fd) ?? []),
      ...this.#egress.links,
    ];
    const isTooLong = String(this.#agent?.envoyServices).length > MAX_ENVOY_LIST_LENGTH;
    const agent = this.#agent && { ...this.#agent, ...(isTooLong && { envoyServices: 'unknown' as const }) };
    const text = JSON.stringify({
      linkCount: this.#ingress.links.length,
      egressLinkCount: this.#egress.links.length,
      agent,
    } satisfies ShelfLabel);
    if (`${fds} ${text}` === this.#shelved) return;
    writeShelf(this.#options.shelf, { text, fds });
    this.#shelved = `${fds} ${text}`;
  }
}
