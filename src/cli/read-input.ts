import { createReadStream } from 'node:fs';
import { errorText, LbdError } from '../lib/errors.ts';
import { decodeText } from '../lib/text/decode-text.ts';

const STANDARD_INPUT = '-';

/** Returns the name of an input file for messages; `-` is standard input. */
export function inputName(file: string): string {
  return file === STANDARD_INPUT ? 'standard input' : file;
}

/** Reads a file or pipe, such as `<(kubectl get …)`. Stops soon after `maxBytes`, so a longer result means that it is truncated. */
export async function readInput(file: string, mostBytes: number): Promise<Buffer> {
  const parts: Buffer[] = [];
  let length = 0;
  for await (const part of file === STANDARD_INPUT ? process.stdin : createReadStream(file)) {
    parts.push(part as Buffer);
    length += (part as Buffer).length;
    if (length > mostBytes) break;
  }
  return Buffer.concat(parts);
}

/** Reads a file or pipe as UTF-8 text. Rejects with an `LbdError` that has the given `code`. */
export async function readInputText(file: string, mostBytes: number, code: string): Promise<string> {
  const refuse = (message: string) => new LbdError(code, `${inputName(file)}: ${message}`);
  let bytes: Buffer;
  try {
    bytes = await readInput(file, mostBytes);
  } catch (error) {
    throw refuse(`expected a file, got ${errorText(error)}`);
  }
  if (bytes.length > mostBytes) throw refuse(`expected at most ${mostBytes} bytes, got more`);
  const text = decodeText(bytes);
  if (text === undefined) throw refuse('expected text in UTF-8, got another encoding');
  return text;
}
