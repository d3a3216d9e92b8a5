/** The worst score. An even slower host could not detect failures reliably anyway. */
const MAX_HEALTH_SCORE = 8;

/**
 * Lifeguard's local health multiplier; 0 is healthy. Missed acks raise it and stretch the timeouts, so a slow host does not suspect others.
 */
export class LocalHealth {
  #score = 0;

  get score(): number {
    return this.#score;
  }

  worse(by = 1): void {
    this.#score = Math.min(MAX_HEALTH_SCORE, this.#score + by);
  }

  better(): void {
    this.#score = Math.max(0, this.#score - 1);
  }

  /** Scales a timeout or interval by the score. */
  stretch(ms: number): number {
    return ms * (this.#score + 1);
  }
}
