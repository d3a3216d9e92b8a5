/** The worst Lifeguard health score, which stretches timeouts ninefold. A slower host could not detect failures reliably anyway. */
const MAX_HEALTH_SCORE = 8;

/** Lifeguard's local health multiplier; 0 is healthy. Missed acks stretch the timeouts, so a slow host does not suspect others. */
export class LocalHealth {
  #score = 0;

  get score(): number {
    return this.#score;
  }

  worsen(by = 1): void {
    this.#score = Math.min(MAX_HEALTH_SCORE, this.#score + by);
  }

  improve(): void {
    this.#score = Math.max(0, this.#score - 1);
  }

  /** Stretches a timeout or interval according to this host's health score; unchanged while the host is healthy. */
  scale(ms: number): number {
    return ms * (this.#score + 1);
  }
}
