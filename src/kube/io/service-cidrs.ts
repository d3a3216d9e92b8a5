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
/** Until the first answer. */
const RETRY_EVERY_S = 2;
/** After so many errors, such as 429 or 503, new Services wait no longer: the inferred range has to do until there is an answer. */
const FAILURES_MAX = 5;

export type ServiceCidrsOptions = {
  readonly client: Pick<ApiClient, 'request'>;
  readonly clusterIps: ClusterIps;
  /** There is an answer, or another one. */
  readonly onChange: () => void;
};

/** Reads the ranges of clusterIPs. API servers before 1.33 do not have these objects, and older roles of lbd may not read them. */
export class ServiceCidrs {
  readonly #options: ServiceCidrsOptions;
  /** The API server has told the ranges, or that it will not. */
  #isFinal = false;
  #failures = 0;
  #isAsking = false;
  #stops: readonly (() => void)[] = [];

  constructor(options: ServiceCidrsOptions) {
    this.#options = options;
  }

  /** Whether the API server has answered, also with a refusal or with errors again and again. */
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

  /** The API server answers again. */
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
      // While the API server is away, lbd allocates nothing and can wait for this, too.
      if (kind !== 'network') this.#failures += 1;
      this.#isFinal ||= isRefusal(error.failure) || status === 404;
    }
    this.#isAsking = false;
    if (clusterIps.ranges !== before || this.isAnswered !== wasAnswered) onChange();
  }
}
