import { request as requestHttps } from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { labTimeMs } from '../lab/lab-time.ts';
import { request } from '../node-http.ts';

/**
 * A program for a host of the lab: `node http-load.ts <ip or URL> <requests per second> <timeout in ms>`. Sends each request on a new connection
 * and prints a JSON line for it, `{"at": lab time in ms, "ms": …, "by"?: what was answered, "error"?: …}`, until SIGINT.
 */

const [target = '', rate, timeout] = process.argv.slice(2);
const url = new URL(
  target.includes('://') ? target : `http://${target.includes(':') ? `[${target}]` : target}`,
);
const ask = url.protocol === 'https:' ? requestHttps : request;
// The certificates of the lab are signed by nobody.
const OPTIONS = { agent: false, rejectUnauthorized: false } as const;
const intervalMs = 1_000 / Number(rate);
const TIMEOUT_MS = Number(timeout);
const LONGEST_ANSWER = 100;

function once(): void {
  const at = labTimeMs();
  let by = '';
  const done = (error?: string): void => {
    const outcome = error === undefined ? { by } : { error };
    process.stdout.write(`${JSON.stringify({ at, ms: labTimeMs() - at, ...outcome })}\n`);
  };
  const asked = ask(url, { ...OPTIONS, timeout: TIMEOUT_MS }, (response) => {
    response.setEncoding('latin1');
    response.on('data', (text: string) => {
      if (by.length < LONGEST_ANSWER) by += text;
    });
    response.on('end', () => done(response.statusCode === 200 ? undefined : `HTTP ${response.statusCode}`));
    response.on('error', (error) => done(error.message));
  });
  asked.on('timeout', () => asked.destroy(new Error(`no answer in ${TIMEOUT_MS} ms`)));
  asked.on('error', (error) => done(error.message));
  asked.end();
}

process.once('SIGINT', () => {
  running = false;
});
let running = true;
process.stdout.write('started\n');
let next = labTimeMs();
while (running) {
  once();
  next += intervalMs;
  await sleep(Math.max(0, next - labTimeMs()));
}
