import { request as requestHttp } from 'node:http';
import type { RequestOptions } from 'node:https';

export type HttpRequest = Pick<RequestOptions, 'method' | 'headers' | 'agent' | 'ca' | 'socketPath'> & {
  readonly body?: string | undefined;
  /** The time limit for the whole exchange, from the start of the request to the end of the response body. */
  readonly timeoutMs: number;
  readonly maxBytes: number;
  /** Called with the response's status code. Return false to close the connection without reading the body. */
  readonly shouldReadBody?: (status: number) => boolean;
  /** Receives the body as it arrives. The response's `text` then stays empty. */
  readonly onChunk?: (chunk: Buffer) => void;
};
export type HttpResponse = { readonly status: number; readonly text: string };

export class HttpTimeoutError extends Error {}
export class HttpSizeError extends Error {}

/** Sends one HTTP(S) request, on a new connection unless `agent` is set. Rejects on a timeout, an oversized body or a socket error. */
export function boundedRequest(url: string | URL, request: HttpRequest): Promise<HttpResponse> {
  const { body, timeoutMs, maxBytes, shouldReadBody, onChunk, ...options } = request;
  const { promise, resolve, reject } = Promise.withResolvers<HttpResponse>();
  const abort = (error: Error): void => {
    reject(error);
    clientRequest.destroy();
  };
  // Loading TLS takes about 7 ms, which the short commands of lbctl should not pay.
  const send = String(url).startsWith('https:')
    ? process.getBuiltinModule('node:https').request
    : requestHttp;
  const clientRequest = send(url, { agent: false, ...options }, (response) => {
    const status = response.statusCode ?? 0;
    response.on('error', abort);
    if (shouldReadBody?.(status) === false) {
      resolve({ status, text: '' });
      return void clientRequest.destroy();
    }
    const chunks: Buffer[] = [];
    let bytes = 0;
    response.on('data', (chunk: Buffer) => {
      bytes += chunk.length;
      if (bytes > maxBytes) abort(new HttpSizeError(`more than ${maxBytes} bytes`));
      else if (onChunk === undefined) chunks.push(chunk);
      else onChunk(chunk);
    });
    response.on('end', () => resolve({ status, text: Buffer.concat(chunks).toString('utf8') }));
  });
  const timer = setTimeout(
    () => abort(new HttpTimeoutError(`no response within ${timeoutMs} ms`)),
    timeoutMs,
  );
  clientRequest.on('error', abort).end(body);
  return promise.finally(() => clearTimeout(timer));
}
