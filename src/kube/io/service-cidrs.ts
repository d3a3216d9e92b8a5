import { pollEvery } from '../../sys/poll-every.ts';
import { isRefusal } from '../api-failure.ts';
import type { ClusterIps } from '../cluster-ips.ts';
import { type ApiClient, ApiError } from './api-client.ts';

export const SERVICE_CIDRS = {
  verb: 'list',
  resource: 'servicecidrs',
  method: 'GET',
  path: '/apis/networking.k8s.io/v1/servicecidrs',
} as const;

const READ_EVERY_S = 600;
/** The retry interval until the first definite response. */
const RETRY_EVERY_S = 2;
/** After this many errors, such as 429 or 503, allocation proceeds with the inferred clusterIP range. */
const FAILURES_MAX = 5;

export type ServiceCidrsOptions = {
  readonly client: Pick<ApiClient, 'request'>;
  readonly clusterIps: ClusterIps;
  /** Called when the ranges or `hasResponded` change. */
  readonly onChange: () => void;
};

/** Polls the ServiceCIDR objects. API servers before 1.33 do not have them, and older lbd roles may not read them. */
export class ServiceCidrs {
  readonly #options: ServiceCidrsOptions;
  /** The API server has returned the ranges, denied access or responded with 404. */
  #isFinal = false;
  #failures = 0;
  #isAsking = false;
  #stops: readonly (() => void)[] = [];

  constructor(options: ServiceCidrsOptions) {
    this.#options = options;
  }

  /** Whether allocation can stop waiting: there was a definite response, or too many errors. */
  get isAnswered(): boolean {
    return this.#isFinal || this.#failures >= FAILURES_MAX;
  }

  start(): void {
    const retry = () => {
      if (!this.#isFinal) void this.#ask();
    };
    this.#stops = [pollEvery(READ_EVERY_S, () => void this.#ask()), pollEvery(RETRY_EVERY_S, retry)];
    void this.#ask();
  }

  /** Polls at once, because the API server responds again. */
  serverRecovered(): void {
    void this.#ask();
  }

  stop(): void {
    for (const stop of this.#stops) stop();
  }

  async #ask(): Promise<void> {
    if (this.#isAsking) return;
    this.#isAsking = true;
    const { client, clusterIps, onChange } = this.#options;
    const [before, wasAnswered] = [clusterIps.ranges, this.isAnswered];
    try {
      clusterIps.setServiceCidrs(await client.request(SERVICE_CIDRS));
      this.#isFinal = true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const { kind, status } = error.failure;
      // Do not count network errors: lbd cannot allocate without the API server anyway.
      if (kind !== 'network') this.#failures += 1;
      this.#isFinal ||= isRefusal(error.failure) || status === 404;
    }
    this.#isAsking = false;
    if (clusterIps.ranges !== before || this.isAnswered !== wasAnswered) onChange();
  }
}
