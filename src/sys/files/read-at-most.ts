import { closeSync, openSync, readSync } from 'node:fs';

/** Reads a file, pipe or device to its end. Returns undefined as soon as it exceeds `maxBytes`. Throws the system's errors. */
export function readAtMost(path: string, maxBytes: number): Buffer | undefined {
  const bytes = Buffer.alloc(maxBytes + 1);
  const descriptor = openSync(path, 'r');
  try {
    let length = 0;
    while (length <= maxBytes) {
      const count = readSync(descriptor, bytes, { offset: length });
      if (count === 0) return bytes.subarray(0, length);
      length += count;
    }
    return undefined;
  } finally {
    closeSync(descriptor);
  }
}
