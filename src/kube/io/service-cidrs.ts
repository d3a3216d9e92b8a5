import { pollEvery, pollWhilePending } from '../../sys/poll-every.ts';
import { isAccessDenied } from '../api-failure.ts';
import type { ClusterIps } from '../cluster-ips.ts';
import { type ApiClient, ApiError } from './api-client.ts';

export const SERVICE_CIDRS_REQUEST = {
  verb: 'list',
  resource: 'servicecidrs',
  method: 'GET',
  path: '/apis/networking.k8s.io/v1/servicecidrs',
} as const;

const READ_EVERY_S = 600;
/** How often to request the ServiceCIDRs until the API server returns them, denies access or responds with 404. */
const RETRY_EVERY_S = 2;
/** After this many errors, such as 429 or 503, allocation proceeds with the inferred clusterIP range. */
const MAX_FAILURES = 5;

export type ServiceCidrsOptions = {
  readonly client: Pick<ApiClient, 'request'>;
  readonly clusterIps: ClusterIps;
  readonly onChange: () => void;
};

/** Polls the ServiceCIDR objects. API servers before 1.33 do not have them, and lbd's role may lack the permission. */
export class ServiceCidrs {
  readonly #options: ServiceCidrsOptions;
  /** The API server has returned the ranges, denied access or responded with 404. */
  #hasDefiniteResponse = false;
  #failureCount = 0;
  #isFetching = false;
  #stopPollers: readonly (() => void)[] = [];

  constructor(options: ServiceCidrsOptions) {
    this.#options = options;
  }

  /** Whether allocation can stop waiting for the clusterIP ranges: the API server responded definitely, or failed too often. */
  get hasResponded(): boolean {
    return this.#hasDefiniteResponse || this.#failureCount >= MAX_FAILURES;
  }

  start(): void {
    const retries = pollWhilePending(RETRY_EVERY_S, () => {
      if (!this.#hasDefiniteResponse) void this.#fetch();
      return !this.#hasDefiniteResponse;
    });
    this.#stopPollers = [pollEvery(READ_EVERY_S, () => void this.#fetch()), retries.stop];
    void this.#fetch();
  }

  /** Polls at once, because the API server responds again. */
  serverRecovered(): void {
    void this.#fetch();
  }

  stop(): void {
    for (const stop of this.#stopPollers) stop();
  }

  async #fetch(): Promise<void> {
    if (this.#isFetching) return;
    this.#isFetching = true;
    const { client, clusterIps, onChange } = this.#options;
    const [before, hadResponded] = [clusterIps.ranges, this.hasResponded];
    try {
      clusterIps.setServiceCidrs(await client.request(SERVICE_CIDRS_REQUEST));
      this.#hasDefiniteResponse = true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const { kind, status } = error.failure;
      // Network errors do not count towards MAX_FAILURES, because lbd cannot allocate without the API server anyway.
      if (kind !== 'network') this.#failureCount += 1;
      this.#hasDefiniteResponse ||= isAccessDenied(error.failure) || status === 404;
    }
    this.#isFetching = false;
    if (clusterIps.ranges !== before || this.hasResponded !== hadResponded) onChange();
  }
}
