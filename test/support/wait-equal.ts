import assert from 'node:assert/strict';
import { waitFor } from './wait.ts';

/** Polls until `probe` returns a value that is deeply equal to `expected`. After the timeout, the error shows the difference. */
export async function waitForEqual<T>(
  probe: () => T | Promise<T>,
  expected: NoInfer<T>,
  describe: string,
): Promise<void> {
  await waitFor(
    async () => {
      assert.deepEqual(await probe(), expected);
      return true;
    },
    { describe },
  );
}
