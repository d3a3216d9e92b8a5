/** A typed event emitter. `Topics` maps each topic's name to its listener arguments. */
export class Notifier<Topics extends Record<string, readonly unknown[]>> {
  readonly #listeners: { [Topic in keyof Topics]?: readonly ((...details: Topics[Topic]) => void)[] } = {};

  on<Topic extends keyof Topics>(topic: Topic, listener: (...details: Topics[Topic]) => void): void {
    this.#listeners[topic] = [...(this.#listeners[topic] ?? []), listener];
  }

  /** Subscribes one listener to several topics, without their arguments. */
  onAny(topics: readonly (keyof Topics)[], listener: () => void): void {
    for (const topic of topics) this.on(topic, () => listener());
  }

  /** Calls the listeners synchronously, in the order in which they subscribed. */
  emit<Topic extends keyof Topics>(topic: Topic, ...details: Topics[Topic]): void {
    for (const listener of this.#listeners[topic] ?? []) listener(...details);
  }

  emitter<Topic extends keyof Topics>(topic: Topic): (...details: Topics[Topic]) => void {
    return (...details) => this.emit(topic, ...details);
  }
}
