import { fileURLToPath } from 'node:url';
import { LbdError } from '../../../src/lib/errors.ts';
import type { Stats } from '../apiserver/stats.ts';
import type { CredentialForm, UserOptions } from '../apiserver/types.ts';
import { kubernetesProgram, type Minor } from '../kubernetes-programs.ts';
import { unixRequest } from '../unix-http.ts';
import { LabApi } from './lab-api.ts';
import type { LabHost } from './lab-host.ts';
import type { ExitStatus, LabProcess, RunOptions, RunResult } from './lab-process.ts';

const PROGRAM = fileURLToPath(new URL('../apiserver/main.ts', import.meta.url));
const DIRECTORY = '/run/lab/apiserver';
const PORT = 6443;
/** Long, because a real kube-apiserver with etcd starts slowly. */
const START_TIMEOUT_MS = 200_000;

export type ApiServerOptions = {
  /** Whether to start a real one. Default: when $KUBE_APISERVER names it. */
  readonly isReal?: boolean;
  /** The version of a real one. Default: the newest. */
  readonly minor?: Minor;
  /** More arguments of test/support/apiserver/main.ts. */
  readonly args?: readonly string[];
  /** On the lab's common file system, where every host can read it. A second API server needs another directory. */
  readonly directory?: string;
};

const IS_REAL = Boolean(process.env['KUBE_APISERVER']);

/** Why tests cannot use faults, statistics or invalid objects, or false when they can. */
export const NO_FAULTS: string | false = IS_REAL && 'needs the stand-in: a real API server takes no faults';

/** The lab's API server: the stand-in, or a real one when $KUBE_APISERVER names it. */
export class LabApiServer {
  readonly host: LabHost;
  readonly process: LabProcess;
  readonly url: string;
  /** False for a real server, which has no fault injection and no statistics. */
  readonly isStandIn: boolean;
  readonly client: LabApi;
  readonly #directory: string;

  private constructor(host: LabHost, process: LabProcess, directory: string, ready: Ready, client: LabApi) {
    this.host = host;
    this.process = process;
    this.#directory = directory;
    this.url = ready.url;
    this.isStandIn = ready.standIn;
    this.client = client;
  }

  static async start(host: LabHost, options: ApiServerOptions = {}): Promise<LabApiServer> {
    const { directory = DIRECTORY, minor } = options;
    const real = {
      KUBE_APISERVER: kubernetesProgram('kube-apiserver', minor),
      ETCD: kubernetesProgram('etcd'),
    };
    // biome-ignore format: one command line
    const child = await host.spawn(
      [process.execPath, PROGRAM, '--listen', `${host.ip}:${PORT}`, '--directory', directory, '--forward-requests', ...(options.args ?? [])],
      { env: (options.isReal ?? IS_REAL) ? real : {} },
    );
    const line = await child.waitForLine(/^\{"ready":true/, { timeoutMs: START_TIMEOUT_MS });
    const client = await LabApi.start(child);
    return new LabApiServer(host, child, directory, JSON.parse(line), client);
  }

  /** kubectl as admin, on the API server's host. */
  kubectl(args: readonly string[], options?: RunOptions): Promise<RunResult> {
    return this.host.run(
      ['kubectl', '--kubeconfig', `${this.#directory}/admin.kubeconfig`, ...args],
      options,
    );
  }

  /** The kubeconfig of a user, optionally with another kind of credentials. */
  async kubeconfig(user = 'lbd', form?: CredentialForm): Promise<string> {
    return this.#admin('GET', `/kubeconfig?user=${user}${form === undefined ? '' : `&form=${form}`}`);
  }

  async createUser(name: string, options: UserOptions = {}): Promise<void> {
    await this.#admin('POST', '/users', { name, ...options });
  }

  async rotateToken(user: string): Promise<void> {
    await this.#admin('POST', `/users/${user}/rotate`);
  }

  async revokeTokens(user: string): Promise<void> {
    await this.#admin('POST', `/users/${user}/revoke`);
  }

  /** A method of test/support/apiserver/faults.ts, such as `fault('delay', 100, { verbs: ['list'] })`. */
  async fault(method: string, ...args: readonly unknown[]): Promise<void> {
    await this.#admin('POST', `/faults/${method}`, args);
  }

  /**
   * Puts objects directly into the store, as if they had always existed. With `checked: false`, they may be invalid, and
   * they keep their uid and status.
   */
  async load(objects: readonly unknown[], options: { readonly checked?: boolean } = {}): Promise<void> {
    await this.#admin('POST', options.checked === false ? '/load?checked=false' : '/load', objects);
  }

  /** Empty for a real server. */
  async stats(): Promise<Stats> {
    if (!this.isStandIn) return { requests: {}, recent: [] } as unknown as Stats;
    return JSON.parse(await this.#admin('GET', '/stats'));
  }

  async resetStats(): Promise<void> {
    if (this.isStandIn) await this.#admin('POST', '/stats/reset');
  }

  /** Ends the server; its objects are lost. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<ExitStatus> {
    this.client.stop();
    return this.process.stop(signal);
  }

  async #admin(method: string, path: string, body?: unknown): Promise<string> {
    const socket = this.host.outside(`${this.#directory}/admin.sock`);
    const answer = await unixRequest(socket, method, path, body);
    if (answer.code === 200) return answer.text;
    throw new LbdError(
      'lab.api-server',
      `${method} ${path} of the API server: ${answer.code} ${answer.text.trim()}`,
    );
  }
}

type Ready = { readonly url: string; readonly standIn: boolean };
