// node:test does not run the body of a skipped suite, so it cannot tell how many tests that has. Tests import this module in its place.
// Here the body runs, but it declares only skipped tests and no hooks.
import { registerHooks } from 'node:module';
import * as real from 'node:test';

registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier === 'node:test' ? import.meta.url : specifier, context),
});

export * from 'node:test';
export let { test, it, before, after, beforeEach, afterEach } = real;

/** The reason of the skipped suite whose body is running. */
let currentSkip;

export function describe(name, ...rest) {
  const body = rest.at(-1);
  const skip = currentSkip ?? rest.at(-2)?.skip;
  if (!skip) return real.describe(name, ...rest);
  // The rest of an asynchronous body would run after the real functions are back.
  if (body.constructor !== Function) return real.describe(name, { skip }, body);
  return real.describe(name, () => {
    const outerSkip = currentSkip;
    setSkip(skip);
    try {
      body();
    } catch {
      // The body itself needs what this machine lacks.
      test('its remaining tests');
    } finally {
      setSkip(outerSkip);
    }
  });
}

function setSkip(skip) {
  currentSkip = skip;
  if (skip === undefined) ({ test, it, before, after, beforeEach, afterEach } = real);
  else {
    test = it = (title) => real.test(title, { skip });
    before = after = beforeEach = afterEach = () => {};
  }
}
