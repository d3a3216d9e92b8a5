import { createReadStream } from 'node:fs';
import { errorText, LbdError } from '../lib/errors.ts';
import { decodeText, encodingProblem } from '../lib/text/decode-text.ts';

const STANDARD_INPUT = '-';

export function inputName(file: string): string {
  return file === STANDARD_INPUT ? 'standard input' : file;
}

/** Reads a file or pipe, such as `<(kubectl get …)`. Stops soon after `maxBytes`: if the result is longer, the input was too large. */
export async function readInput(file: string, maxBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of file === STANDARD_INPUT ? process.stdin : createReadStream(file)) {
    chunks.push(chunk as Buffer);
    length += (chunk as Buffer).length;
    if (length > maxBytes) break;
  }
  return Buffer.concat(chunks);
}

/** Reads a file or pipe as UTF-8 text. Rejects with an `LbdError` that has the given `code`. */
export async function readInputText(file: string, maxBytes: number, code: string): Promise<string> {
  const inputError = (message: string) => new LbdError(code, `${inputName(file)}: ${message}`);
  let bytes: Buffer;
  try {
    bytes = await readInput(file, maxBytes);
  } catch (error) {
    throw inputError(`expected a file, got ${errorText(error)}`);
  }
  if (bytes.length > maxBytes) throw inputError(`expected at most ${maxBytes} bytes, got more`);
  const text = decodeText(bytes);
  const problem = encodingProblem(text);
  if (problem !== undefined) throw inputError(problem);
  return text;
}
