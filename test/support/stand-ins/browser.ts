import { existsSync } from 'node:fs';
import type { LabHost } from '../lab/lab-host.ts';
import type { LabProcess } from '../lab/lab-process.ts';
import { TIMEOUT_MS, waitFor, within } from '../wait.ts';

/** Headless Chromium on a host of a lab, driven over a pipe (Chrome DevTools Protocol). */

const CHROMIUM = '/usr/bin/chromium';
/** Why tests with a browser cannot run here, or false. */
export const NO_BROWSER: string | false = existsSync(CHROMIUM)
  ? false
  : 'needs Chromium: scripts/setup.sh all';

const ARGUMENTS = [
  '--headless',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  // Chromium's sandbox does not work for root. The lab ends all of its processes and keeps its files.
  '--no-sandbox',
  '--remote-debugging-pipe',
  'about:blank',
];
/** Chromium reads messages from descriptor 3 and writes them to 4, each with a zero byte at its end. */
const PIPED = '"$@" 3<&0 4>&1 </dev/null >/dev/null | stdbuf -o0 tr "\\0" "\\n"';

type Fields = Readonly<Record<string, unknown>>;
type Message = {
  readonly id?: number;
  readonly method?: string;
  readonly params?: Fields;
  readonly result?: Fields;
  readonly error?: { readonly message: string };
};

export class Browser {
  /** Errors that the browser reported: exceptions, and violations of the page's policy. */
  readonly complaints: string[] = [];
  readonly #process: LabProcess;
  readonly #waiting = new Map<number, (message: Message) => void>();
  #sent = 0;
  #session: string | undefined;

  private constructor(process: LabProcess) {
    this.#process = process;
    process.onLine((line, stream) => {
      if (stream === 'stdout' && line !== '') this.#received(JSON.parse(line));
    });
  }

  static async start(host: LabHost): Promise<Browser> {
    const profile = `--user-data-dir=/run/lab/tmp/chromium-${host.name}-${performance.now()}`;
    const browser = new Browser(await host.spawn(['sh', '-c', PIPED, 'sh', CHROMIUM, profile, ...ARGUMENTS]));
    const { targetInfos } = await browser.send('Target.getTargets');
    const page = (targetInfos as readonly Fields[]).find(({ type }) => type === 'page');
    const attached = await browser.send('Target.attachToTarget', {
      targetId: page?.['targetId'],
      flatten: true,
    });
    browser.#session = String(attached['sessionId']);
    for (const domain of ['Page', 'Runtime', 'Log']) await browser.send(`${domain}.enable`);
    return browser;
  }

  /** Resolves with the result of the command; rejects with the browser's error. */
  async send(method: string, params: Fields = {}): Promise<Fields> {
    const id = ++this.#sent;
    const { promise, resolve } = Promise.withResolvers<Message>();
    this.#waiting.set(id, resolve);
    const session = this.#session === undefined ? {} : { sessionId: this.#session };
    this.#process.write(`${JSON.stringify({ id, method, params, ...session })}\0`);
    const { result, error } = await within(
      promise,
      TIMEOUT_MS,
      () => `Chromium to answer ${method}: ${this.#process.stderr.slice(-500)}`,
    );
    if (error !== undefined) throw new Error(`${method}: ${error.message}`);
    return result ?? {};
  }

  async open(url: string): Promise<void> {
    const { errorText } = await this.send('Page.navigate', { url });
    if (errorText !== undefined) throw new Error(`${url}: ${errorText}`);
  }

  /** The value of a JavaScript expression in the page. */
  async evaluate<Value>(expression: string): Promise<Value> {
    const { result, exceptionDetails } = await this.send('Runtime.evaluate', {
      expression,
      returnByValue: true,
    });
    if (exceptionDetails !== undefined) throw new Error(`${expression}: ${JSON.stringify(exceptionDetails)}`);
    return (result as Fields)['value'] as Value;
  }

  /** Waits until the expression is true in the page. */
  async until(expression: string): Promise<void> {
    const isTrue = async (): Promise<boolean> => this.evaluate(`Boolean(${expression})`);
    await waitFor(isTrue, { describe: `${expression} in the page` });
  }

  /** The page as it looks, as PNG. */
  async screenshot(): Promise<Buffer> {
    const { data } = await this.send('Page.captureScreenshot', { captureBeyondViewport: true });
    return Buffer.from(String(data), 'base64');
  }

  #received({ id, method, params, ...answer }: Message): void {
    if (id !== undefined) {
      this.#waiting.get(id)?.(answer);
      this.#waiting.delete(id);
    }
    const entry = params?.['entry'] as Fields | undefined;
    // An answer that did not come is for the page to handle.
    if (method === 'Runtime.exceptionThrown' || (entry !== undefined && entry['source'] !== 'network'))
      this.complaints.push(JSON.stringify(params));
  }
}
