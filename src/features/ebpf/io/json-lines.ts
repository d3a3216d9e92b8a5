import { MAX_LINE_BYTES } from '../protocol.ts';

/** Parses each line of a stream as JSON. Throws on a line that is malformed or too long. */
export async function* readJsonLines(stream: AsyncIterable<Buffer>): AsyncGenerator<unknown, undefined> {
  let parts: Buffer[] = [];
  let length = 0;
  for await (let chunk of stream) {
    for (let end = chunk.indexOf('\n'); end >= 0; end = chunk.indexOf('\n')) {
      yield JSON.parse(Buffer.concat([...parts, chunk.subarray(0, end)]).toString());
      [parts, length, chunk] = [[], 0, chunk.subarray(end + 1)];
    }
    parts.push(chunk);
    length += chunk.length;
    if (length > MAX_LINE_BYTES) throw new Error(`expected a line of at most ${MAX_LINE_BYTES} bytes`);
  }
}
