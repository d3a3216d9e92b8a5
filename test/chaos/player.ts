/** Plays single steps, including the checks. */

import { lbdCommand } from '../support/lab/lab-lbd.ts';
import { BINARY } from '../support/scenario.ts';
import { sleep } from '../support/wait.ts';
import type { Machine } from './lab/machine.ts';
import { kernelAndStatusOf, kernelOf, observe, probesOf, usageOf } from './lab/observe.ts';
import type { World } from './lab/world.ts';
import { Continuity } from './oracle/continuity.ts';
import { judge } from './oracle/judge.ts';
import { withoutKnownFaults } from './oracle/released.ts';
import { settle } from './oracle/settle.ts';
import { differences, type Snapshot } from './oracle/snapshot.ts';
import type { Complaint, View, Vip } from './oracle/types.ts';
import { viewOf } from './oracle/view.ts';
import { type Step, stepOf } from './plan/steps.ts';

const PATIENCE_S = 60;
const PROGRESS_MS = 15_000;
/** lbd finishes a move up to 5 s after clients see it. */
const QUIET_MS = 6_000;
/** How long `exclude_not_ready` takes to apply. */
const NOT_READY_MS = 30_000;
/** BGP's default hold time. Routers drop the routes of a host whose restart takes longer. */
const MAX_RESTART_MS = 9_000;

type Verdict = Promise<readonly Complaint[]>;
type Reader = (machine: Machine) => Promise<readonly string[]>;

export class Player {
  readonly #world: World;
  readonly #print: (text: string) => void;
  readonly #continuity: Continuity;
  #baseline: Snapshot = new Map();
  /** The VIPs at the last look of a check without a silent fault. */
  #checkedVips: readonly Vip[] = [];

  constructor(world: World, print: (text: string) => void) {
    this.#world = world;
    this.#print = print;
    this.#continuity = new Continuity(world.agents.client, (name) =>
      world.lab.api.serviceEvents(name).map(({ object }) => object),
    );
  }

  async play(step: Step): Verdict {
    const { model } = this.#world;
    if (model.apply(step, performance.now())) return withoutKnownFaults(model, await this.#execute(step));
    this.#print('skipped: the step does not apply in this state');
    return [];
  }

  async #execute(step: Step): Verdict {
    const world = this.#world;
    const { verb, target, detail } = step;
    switch (verb) {
      case 'hosts': {
        await world.play(verb, step);
        const complaints = await this.play(stepOf('check'));
        this.#baseline = await this.#snapshot(kernelOf);
        return complaints;
      }
      case 'check':
        return this.#check(step);
      case 'check-restart':
        return this.#checkRestart(step);
      case 'check-baseline':
        return this.#checkBaseline(step);
      case 'usage':
        for (const machine of world.running) this.#print(await usageOf(machine));
        return [];
      case 'show': {
        const lbctl = `lbctl() { '${lbdCommand('lbctl', BINARY).join("' '")}' "$@"; }`;
        const { stdout, stderr } = await world.lab
          .host(target)
          .run(['sh', '-c', `${lbctl}; ${detail}`], { mayFail: true });
        this.#print(`\n${stdout}${stderr}`);
        return [];
      }
      default: {
        const startMs = performance.now();
        await world.play(verb, step);
        const isSlow =
          verb === 'restart' &&
          world.model.hasFault('api-cut') &&
          performance.now() - startMs > MAX_RESTART_MS;
        return isSlow
          ? [{ kind: 'slow-restart', host: target, text: `${target} waited for the API server` }]
          : [];
      }
    }
  }

  async #view(): Promise<View> {
    const { model } = this.#world;
    const seen = await observe(this.#world);
    if (model.silentFault !== undefined) return viewOf(model, seen, this.#checkedVips);
    const view = viewOf(model, seen);
    this.#checkedVips = view.vips;
    return view;
  }

  async #check(step: Step): Verdict {
    const world = this.#world;
    let printAtMs = performance.now() + PROGRESS_MS;
    const complaints = await settle(async () => {
      const found = await judge(await this.#view(), probesOf(world));
      if (found[0] !== undefined && performance.now() > printAtMs) {
        this.#print(`waiting: ${found[0].kind}: ${found[0].text}`);
        printAtMs += PROGRESS_MS;
      }
      return found;
    }, patienceMsOf(step));
    return complaints.length > 0 ? complaints : this.#continuity.judge(await this.#view());
  }

  /** If a restart changes anything, either the old process had stale state or the new one has lost some. */
  async #checkRestart(step: Step): Verdict {
    const { config, hosts } = this.#world.model;
    if (config.excludeNotReady && hosts.some(({ node }) => node.notReady)) await sleep(NOT_READY_MS);
    const complaints = await this.#check(step);
    if (complaints.length > 0) return complaints;
    const [delays, holders] = [this.#delays, this.#holders];
    await sleep(QUIET_MS);
    // An optional move may come after the check, and its rules linger too.
    await this.#view();
    if (this.#holders !== holders) await sleep(QUIET_MS);
    const before = await this.#snapshot(kernelAndStatusOf);
    const restarts = this.#world.running.map(({ name }) => stepOf('restart', name));
    return this.#compareAfter(restarts, step, before, kernelAndStatusOf, async () => {
      await this.#view();
      const hasEnded = this.#delays !== delays && delays !== '';
      if (hasEnded) this.#print('a delay has ended, so the state before the restarts is not compared');
      return hasEnded;
    });
  }

  /** Where the VIPs were at the last look, as text. */
  get #holders(): string {
    return this.#checkedVips.map(({ ip, holders }) => `${ip} ${holders}`).join('\n');
  }

  /** The VIPs that a delay kept from their place at the last look, as text. */
  get #delays(): string {
    return this.#checkedVips
      .flatMap(({ ip, holders, delayedBy }) => (delayedBy.length > 0 ? `${ip} ${holders} ${delayedBy}` : []))
      .join('\n');
  }

  #checkBaseline(step: Step): Verdict {
    const { services, config, staticRouteHost } = this.#world.model;
    const removals = [
      ...[...services.keys()].map((name) => stepOf('delete', name)),
      ...(staticRouteHost === undefined ? [] : [stepOf('delete-route', staticRouteHost)]),
      stepOf('config', '', '', Object.fromEntries(Object.keys(config).map((key) => [key, '']))),
    ];
    return this.#compareAfter(removals, step, this.#baseline, kernelOf);
  }

  async #compareAfter(
    steps: readonly Step[],
    check: Step,
    expected: Snapshot,
    read: Reader,
    isExcused = async () => false,
  ): Verdict {
    for (const step of [...steps, stepOf('check', check.target)]) {
      const complaints = await this.play(step);
      if (complaints.length > 0) return complaints;
    }
    return settle(async () => {
      const found = [...differences(check.verb, expected, await this.#snapshot(read))];
      return found.length > 0 && (await isExcused()) ? [] : found;
    }, patienceMsOf(check));
  }

  async #snapshot(read: Reader): Promise<Snapshot> {
    const { running, model } = this.#world;
    const machines = running.filter(({ name }) => !model.host(name).isReleased);
    return new Map(
      await Promise.all(machines.map(async (machine) => [machine.name, await read(machine)] as const)),
    );
  }
}

function patienceMsOf({ target }: Step): number {
  return 1_000 * Number(target || PATIENCE_S);
}
