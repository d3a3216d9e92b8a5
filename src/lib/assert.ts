/** A broken invariant, which is a bug in lbd. Never catch it: the process exits, systemd restarts it, and lbd reconciles. */
export class AssertionFailure extends Error {
  override readonly name = 'AssertionFailure';
}

export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new AssertionFailure(message);
}

/** For the default case of an exhaustive switch. Throws if a value does not match its type at run time. */
export function unreachable(value: never): never {
  throw new AssertionFailure(`unreachable value ${JSON.stringify(value)}`);
}
