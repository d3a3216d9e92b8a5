/** Reads the input files of `lbctl import`. */

import { errorText, LbdError } from '../../lib/errors.ts';
import { decodeText, encodingProblem } from '../../lib/text/decode-text.ts';
import { inputName, readInput } from '../read-input.ts';
import {
  lastOfEach,
  MAX_INPUT_BYTES,
  MAX_OBJECTS,
  parseDocuments,
  reportRepeated,
  resourcesIn,
} from './read.ts';
import type { Resource } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

/** Returns each object once. Rejects with an LbdError if a file cannot be read or parsed. */
export async function readFiles(
  files: readonly string[],
  warnings: ImportWarnings,
): Promise<readonly Resource[]> {
  const resources: Resource[] = [];
  let bytesLeft = MAX_INPUT_BYTES;
  for (const file of files) {
    const bytes = await readResources(file, bytesLeft);
    bytesLeft -= bytes.length;
    resources.push(...resourcesIn(documentsOf(bytes, inputName(file)), inputName(file), warnings));
  }
  if (resources.length > MAX_OBJECTS)
    throw importError(`expected at most ${MAX_OBJECTS} objects, got ${resources.length}`);
  reportRepeated(resources, warnings);
  return lastOfEach(resources);
}

async function readResources(file: string, maxBytes: number): Promise<Buffer> {
  let bytes: Buffer;
  try {
    bytes = await readInput(file, maxBytes);
  } catch (error) {
    throw importError(`${inputName(file)}: expected a file of resources, got ${errorText(error)}`);
  }
  if (bytes.length <= maxBytes) return bytes;
  throw importError(
    `${inputName(file)}: expected at most ${MAX_INPUT_BYTES >> 20} MiB in all files, got more`,
  );
}

function documentsOf(bytes: Buffer, name: string): readonly unknown[] {
  const text = decodeText(bytes);
  const documents = parseDocuments(text);
  // Objects from a cluster may have U+FFFD in any annotation, so the encoding matters only if they do not parse.
  if (documents.ok) return documents.value;
  throw importError(`${name}: ${encodingProblem(text) ?? documents.error}`);
}

export function importError(message: string): LbdError {
  return new LbdError('cli.import-failed', message);
}
