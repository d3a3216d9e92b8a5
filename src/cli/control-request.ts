import { request as httpRequest, type IncomingMessage } from 'node:http';

/** The largest response that lbctl accepts. The status for 10,000 Services is about 5 MB. */
const MAX_RESPONSE_BYTES = 64 << 20;

export type ControlResponse = { readonly status: number; readonly body: string };

export class RequestTimeout extends Error {}

/** Sends an HTTP request without a body to a unix socket. Rejects with `RequestTimeout`, a system error or a protocol error. */
export async function request(
  socketPath: string,
  method: 'GET' | 'POST',
  path: string,
  timeoutMs: number,
): Promise<ControlResponse> {
  const signal = AbortSignal.timeout(timeoutMs);
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      // No keep-alive: lbd serves one request per connection.
      httpRequest({ socketPath, method, path, signal, agent: false }, resolve).on('error', reject).end();
    });
    const body = await readBody(response);
    // Check for a timeout again: without a Content-Length, a body that was cut short looks complete.
    signal.throwIfAborted();
    return { status: response.statusCode ?? 0, body };
  } catch (thrown) {
    throw signal.aborted ? new RequestTimeout() : withPlainMessage(thrown);
  }
}

async function readBody(response: AsyncIterable<Buffer>): Promise<string> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of response) {
    size += chunk.length;
    if (size > MAX_RESPONSE_BYTES) throw new Error(`more than ${MAX_RESPONSE_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString('utf8');
}

/** Replaces Node's error messages, such as "socket hang up" and "aborted", with ones that an operator understands. */
function withPlainMessage(thrown: unknown): unknown {
  const { code } = thrown as NodeJS.ErrnoException;
  if (code === 'ECONNRESET') return new Error('lbd closed the connection before its response was complete');
  return code?.startsWith('HPE_') ? new Error('the response is not HTTP') : thrown;
}
