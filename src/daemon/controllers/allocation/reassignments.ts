import {
  type AllocationInput,
  type AllocationRun,
  allocate,
  allocateInSteps,
} from '../../../ipam/allocate.ts';
import type { ReadonlyLedger } from '../../../ipam/ledger.ts';
import type { Renumberings } from '../../../ipam/renumber.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { KubeCluster } from '../../../kube/io/cluster.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Steps } from '../../../lib/steps.ts';
import { type ReassignDocument, type ReassignedService, STATUS_VERSION } from '../../types.ts';
import { notAllocating, readReassignRequest } from './reassign-request.ts';
import {
  outcomeOf,
  plannedChanges,
  renumberingsOf,
  row,
  type Target,
  targetsOf,
} from './reassign-targets.ts';

export type ReassignmentOptions = {
  /** The name of this host. */
  readonly host: string;
  readonly cluster: Pick<KubeCluster, 'services' | 'status' | 'mayAllocate'>;
  /** Triggers a reconciliation. */
  readonly onChange: () => void;
  readonly logger: Logger;
};

/** Abandon a reassignment after this long, as during an IPAM outage. An operator does not expect new VIPs hours later. */
export const REASSIGN_LIMIT_MS = 60_000;
/** Respond within this time, because lbctl waits for at most 5 s. */
const ANSWER_MS = 3_000;

type Entry = { readonly target: Target; readonly finish: (outcome: ReassignedService) => void };

/** Tracks `lbctl reassign` requests. They span several reconciliations, because a new VIP must first be probed and recorded. */
export class Reassignments {
  readonly #options: ReassignmentOptions;
  /** Reassignments in progress. Bounded by the number of Services. */
  readonly #entries = new Map<ServiceKey, Entry>();
  #renumberings: Renumberings | undefined;
  #last: { readonly input: AllocationInput; readonly ledger: ReadonlyLedger } | undefined;

  constructor(options: ReassignmentOptions) {
    this.#options = options;
  }

  /** Runs `allocateInSteps()` with the pending reassignments added. They override the renumberings in `input`. */
  *allocate(input: AllocationInput): Steps<AllocationRun> {
    const renumberings = new Map([...(input.renumberings ?? []), ...(this.#renumberings ?? [])]);
    const result = yield* allocateInSteps({ ...input, renumberings });
    this.#last = { input, ledger: result.ledger };
    this.#review(result.allocations);
    return result;
  }

  /** Handles `POST /v1/reassign`. Rejects with `ControlRefusal` if this host is not the allocator. */
  async answer(query: URLSearchParams): Promise<ReassignDocument> {
    const { cluster, host, logger } = this.#options;
    const { holder, self } = cluster.status().allocator;
    if (this.#last === undefined || !cluster.mayAllocate()) throw notAllocating(self ? undefined : holder);
    const { input, ledger } = this.#last;
    const known = cluster.services();
    const { isDryRun, ...request } = readReassignRequest(query, known, ledger.pools);
    const targets = targetsOf(request, known, ledger);
    const services = isDryRun
      ? plannedChanges(
          targets,
          allocate({ ...input, services: known.values(), renumberings: renumberingsOf(targets) }),
        )
      : await this.#start(targets);
    if (!isDryRun) logger.info({ command: 'reassign', services: services.length }, 'control.command');
    return { version: STATUS_VERSION, host, isDryRun, services };
  }

  /** Resolves when all reassignments are done, or after `RESPONSE_MS`. Unfinished ones continue. */
  async #start(targets: readonly Target[]): Promise<readonly ReassignedService[]> {
    const outcomes = new Map<Target, ReassignedService>();
    const changing = targets.filter(({ old }) => old.size > 0);
    const done = changing.map((target) => {
      return new Promise<void>((resolve) => {
        const finish = (outcome: ReassignedService) => {
          outcomes.set(target, outcome);
          resolve();
        };
        this.#entries.set(target.service.key, { target, finish });
      });
    });
    this.#update();
    setTimeout(() => this.#drop(changing), REASSIGN_LIMIT_MS).unref();
    this.#options.onChange();
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<void>((resolve) => {
      timer = setTimeout(resolve, ANSWER_MS);
    });
    await Promise.race([Promise.all(done), late]);
    clearTimeout(timer);
    return targets.map((target) => {
      if (target.old.size === 0) return row(target, 'kept', target.before);
      return (
        outcomes.get(target) ?? row(target, 'waiting', target.before, 'not done yet: see "lbctl status"')
      );
    });
  }

  #review(allocations: readonly Allocation[]): void {
    if (this.#entries.size === 0) return;
    const services = this.#options.cluster.services();
    const mayAllocate = this.#options.cluster.mayAllocate();
    const found = new Map(allocations.map((each) => [each.service, each]));
    for (const [key, { target, finish }] of this.#entries) {
      const outcome = mayAllocate
        ? outcomeOf(target, services.get(key), found.get(key))
        : row(target, 'refused', target.before, 'another host is the allocator now: run lbctl there');
      if (outcome === undefined) continue;
      this.#entries.delete(key);
      finish(outcome);
    }
    this.#update();
  }

  #drop(targets: readonly Target[]): void {
    for (const target of targets)
      if (this.#entries.get(target.service.key)?.target === target) this.#entries.delete(target.service.key);
    this.#update();
  }

  #update(): void {
    const targets = [...this.#entries.values()].map(({ target }) => target);
    this.#renumberings = targets.length === 0 ? undefined : renumberingsOf(targets);
  }
}
