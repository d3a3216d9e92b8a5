import { type AllocationInput, type AllocationRun, allocate } from '../../../ipam/allocate.ts';
import type { ReadonlyLedger } from '../../../ipam/ledger.ts';
import type { Renumberings } from '../../../ipam/renumber.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { KubeCluster } from '../../../kube/io/cluster.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { type ReassignDocument, type ReassignedService, STATUS_VERSION } from '../../types.ts';
import { notAllocatorError, readReassignRequest } from './reassign-request.ts';
import {
  outcomeOf,
  plannedChanges,
  type ReassignTarget,
  renumberingsOf,
  resultRow,
  targetsOf,
} from './reassign-targets.ts';

export type ReassignmentOptions = {
  readonly host: string;
  readonly cluster: Pick<KubeCluster, 'services' | 'status' | 'mayAllocate'>;
  readonly onChange: () => void;
  readonly logger: Logger;
};

/** Abandon a reassignment after this long, as during an IPAM outage. An operator does not expect new VIPs hours later. */
export const MAX_REASSIGN_MS = 60_000;
/** Respond to `lbctl reassign` within this time, even if it is unfinished, because lbctl waits for at most 5 s. */
const MAX_RESPONSE_WAIT_MS = 3_000;

type PendingReassignment = {
  readonly target: ReassignTarget;
  readonly finish: (outcome: ReassignedService) => void;
};

/** The `lbctl reassign` requests, which are an input of the allocation. A request is pending until its new VIPs are written. */
export class Reassignments {
  readonly #options: ReassignmentOptions;
  /** Reassignments in progress. Bounded by the number of Services. */
  readonly #pending = new Map<ServiceKey, PendingReassignment>();
  #lastAllocation: { readonly input: AllocationInput; readonly ledger: ReadonlyLedger } | undefined;

  constructor(options: ReassignmentOptions) {
    this.#options = options;
  }

  /** The VIPs that the pending requests replace. */
  renumberings(): Renumberings {
    return renumberingsOf(Array.from(this.#pending.values(), ({ target }) => target));
  }

  /** Finishes the requests that this allocation has settled, and keeps its input for dry runs. */
  recordAllocation(input: AllocationInput, { ledger, allocations }: AllocationRun): void {
    this.#lastAllocation = { input, ledger };
    this.#collectOutcomes(allocations);
  }

  /** Handles `POST /v1/reassign`. Rejects with `ControlRefusal` if this host is not the allocator. */
  async handleRequest(query: URLSearchParams): Promise<ReassignDocument> {
    const { cluster, host, logger } = this.#options;
    const { holder, self } = cluster.status().allocator;
    if (this.#lastAllocation === undefined || !cluster.mayAllocate())
      throw notAllocatorError(self ? undefined : holder);
    const { input, ledger } = this.#lastAllocation;
    const allServices = cluster.services();
    const { isDryRun, ...request } = readReassignRequest(query, allServices, ledger.pools);
    const targets = targetsOf(request, allServices, ledger);
    const services = isDryRun
      ? plannedChanges(
          targets,
          allocate({ ...input, services: allServices.values(), renumberings: renumberingsOf(targets) }),
        )
      : await this.#start(targets);
    if (!isDryRun) logger.info({ command: 'reassign', services: services.length }, 'control.command');
    return { version: STATUS_VERSION, host, isDryRun, services };
  }

  /** Starts the reassignments, and resolves when all are done or after `MAX_RESPONSE_WAIT_MS`. Unfinished ones continue in the background. */
  async #start(targets: readonly ReassignTarget[]): Promise<readonly ReassignedService[]> {
    const outcomes = new Map<ReassignTarget, ReassignedService>();
    const changing = targets.filter(({ vipsToReplace }) => vipsToReplace.size > 0);
    const done = changing.map((target) => {
      return new Promise<void>((resolve) => {
        const finish = (outcome: ReassignedService) => {
          outcomes.set(target, outcome);
          resolve();
        };
        this.#pending.set(target.service.key, { target, finish });
      });
    });
    setTimeout(() => this.#abandon(changing), MAX_REASSIGN_MS).unref();
    this.#options.onChange();
    let timer: NodeJS.Timeout | undefined;
    const timeout = new Promise<void>((resolve) => {
      timer = setTimeout(resolve, MAX_RESPONSE_WAIT_MS);
    });
    await Promise.race([Promise.all(done), timeout]);
    clearTimeout(timer);
    return targets.map((target) => {
      if (target.vipsToReplace.size === 0) return resultRow(target, 'kept', target.before);
      return (
        outcomes.get(target) ??
        resultRow(target, 'waiting', target.before, 'not done yet: see "lbctl status"')
      );
    });
  }

  #collectOutcomes(allocations: readonly Allocation[]): void {
    if (this.#pending.size === 0) return;
    const services = this.#options.cluster.services();
    const mayAllocate = this.#options.cluster.mayAllocate();
    const byService = new Map(allocations.map((each) => [each.service, each]));
    for (const [key, { target, finish }] of this.#pending) {
      const outcome = mayAllocate
        ? outcomeOf(target, services.get(key), byService.get(key))
        : resultRow(
            target,
            'refused',
            target.before,
            'another host is the allocator now: run the command again',
          );
      if (outcome === undefined) continue;
      this.#pending.delete(key);
      finish(outcome);
    }
  }

  #abandon(targets: readonly ReassignTarget[]): void {
    for (const target of targets)
      if (this.#pending.get(target.service.key)?.target === target) this.#pending.delete(target.service.key);
  }
}
