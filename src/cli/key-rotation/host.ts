/** One host of a rotation. It is inspected and changed only through commands of its own lbctl, which the last release must have too. */

import { basename, dirname } from 'node:path';
import * as z from 'zod/mini';
import { type GossipKey, keyText } from '../../election/io/crypto/key-ring.ts';
import { LbdError } from '../../lib/errors.ts';
import { shellQuote } from '../setup/steps.ts';
import type { Change, HostKeys } from './next-step.ts';
import { lastLine, type RootShell } from './root-shell.ts';

const MEMBERS = z.object({
  election: z.object({
    members: z.array(
      z.object({
        name: z.string(),
        node: z.string(),
        state: z.string(),
        isSelf: z.boolean(),
        endpoint: z.object({ ip: z.string() }),
        // Facts are diagnostic, so a host of another release may lack this one.
        facts: z.catch(
          z.optional(z.object({ forgetRequests: z.object({ entries: z.array(z.string()) }) })),
          undefined,
        ),
      }),
    ),
  }),
});
const CONFIG = z.object({
  files: z.array(z.string()),
  digest: z.string(),
  filesDigest: z.optional(z.string()),
  values: z.array(z.object({ path: z.array(z.unknown()), value: z.optional(z.unknown()) })),
});
const KEYS = z.array(z.object({ id: z.string() }));
const RELOAD = z.object({
  areKeysReloaded: z.boolean(),
  keyProblem: z.optional(z.string()),
  problems: z.array(z.string()),
});
const STATUS = z.object({ nodesWithoutLbd: z.optional(z.array(z.string())) });

const HELM_DROP_IN = '00-installer.toml';
/** Longer than lbctl waits for a reload. */
const LOCK_TIMEOUT_S = 90;

export type Member = {
  readonly name: string;
  readonly node: string;
  readonly ip: string;
  readonly isSelf: boolean;
  readonly isDown: boolean;
  /** `lbctl forget` has removed it. lbd still lists such a member while Services have endpoints on its Node. */
  readonly isForgotten: boolean;
};

/** A host's keys, and the members that it knows. */
export type Observation = HostKeys & { readonly members: readonly Member[] };

type Shell = Pick<RootShell, 'run'>;

export class Host {
  readonly self: Member;
  /** The members at the time of the login, including this host. */
  readonly members: readonly Member[];
  readonly #lbctl: Lbctl;
  #keyFile = '';
  #keys: readonly string[] = [];
  #loadedKeys: readonly string[] = [];

  private constructor(lbctl: Lbctl, self: Member, members: readonly Member[]) {
    this.#lbctl = lbctl;
    this.self = self;
    this.members = members;
  }

  /** Asks lbd which member it is. Like all methods, throws `LbdError` if a command fails. */
  static async identify(shell: Shell, socket: string): Promise<Host> {
    const lbctl = new Lbctl(shell, socket);
    const members = await membersOf(lbctl);
    const self = members.find(({ isSelf }) => isSelf);
    if (self === undefined) throw failure('lbd does not list itself as a member');
    return new Host(lbctl, self, members);
  }

  /** Finds the key file, and throws if its keys cannot be rotated. Changes nothing. */
  async check(): Promise<void> {
    const running = await this.#lbctl.read(CONFIG, 'config', 'show');
    if (running.files.some((file) => basename(file) === HELM_DROP_IN))
      throw failure(
        'Helm manages this host, so rotate the key in the Secret kube-system/lbd-generated-key, or in your existingSecret: see "Manage the gossip key" in helm.md',
      );
    if (gossipSetting(running, 'insecure') === true) throw failure('gossip has no key: insecure = true');
    const stored = await this.#lbctl.read(CONFIG, 'config', 'show', `--file=${running.files[0]}`);
    if ((stored.filesDigest ?? stored.digest) !== (running.filesDigest ?? running.digest))
      throw failure(
        'a rotation would also apply the edits of its configuration; run "lbctl reload" there first',
      );
    this.#keyFile = String(gossipSetting(running, 'key_file'));
    if (gossipSetting(stored, 'key_file') !== this.#keyFile)
      throw failure('key_file has changed; run "systemctl restart lbd" there first');
    const directory = shellQuote(dirname(this.#keyFile));
    await this.#lbctl.script(`test -w ${directory} || { echo ${directory} is read-only >&2; exit 1; }`);
  }

  /**
   * Takes the host from any other rotation, whose later commands then fail. Two rotations would remove each other's keys. A lock would
   * not do: the shell of a run that has lost its connection can live for hours, and would block the run that finishes the job.
   */
  async claim(run: string): Promise<void> {
    const link = shellQuote(`${this.#keyFile}.rotation`);
    const lock = `exec 9<${shellQuote(dirname(this.#keyFile))} && flock --verbose -w ${LOCK_TIMEOUT_S} 9 >/dev/null`;
    await this.#lbctl.script(`${lock} && ln -sfn ${run} ${link}`);
    const isOurs = `[ "$(readlink ${link})" = ${run} ]`;
    this.#lbctl.guard = `${lock} || exit; ${isOurs} || { echo another rotation has taken over >&2; exit 1; };`;
  }

  /** Undoes `claim()`. */
  async release(): Promise<void> {
    await this.#lbctl.script(`rm ${shellQuote(`${this.#keyFile}.rotation`)}`);
  }

  async observe(): Promise<Observation> {
    this.#keys = await this.#listKeys();
    const isLoaded = this.#keys.join() === this.#loadedKeys.join();
    return { name: this.self.name, keys: this.#keys, isLoaded, members: await membersOf(this.#lbctl) };
  }

  /** Edits the key file as it was last observed, and makes lbd load it. */
  async apply(change: Change, newKey: GossipKey): Promise<void> {
    const keys = (...args: string[]) => this.#lbctl.line('keys', ...args, this.#keyFile);
    // printf is built into the shell, so the key is no argument of a process.
    if (change.kind === 'add')
      await this.#lbctl.script(`printf '%s\\n' '${keyText(newKey)}' | ${keys('add', '--from', '-')}`);
    if (change.kind === 'use') await this.#lbctl.script(keys('use', change.key));
    if (change.kind === 'remove')
      for (const id of this.#keys) if (id !== change.keep) await this.#lbctl.script(keys('remove', id));
    const written = await this.#listKeys();
    const { areKeysReloaded, keyProblem, problems } = await this.#lbctl.read(RELOAD, 'reload');
    if (!areKeysReloaded) throw failure(`lbd did not load the keys: ${keyProblem ?? problems.join('; ')}`);
    this.#loadedKeys = written;
  }

  async nodesWithoutLbd(): Promise<readonly string[]> {
    return (await this.#lbctl.read(STATUS, 'status')).nodesWithoutLbd ?? [];
  }

  async #listKeys(): Promise<readonly string[]> {
    return (await this.#lbctl.read(KEYS, 'keys', 'list', this.#keyFile)).map(({ id }) => id);
  }
}

class Lbctl {
  /** Precedes each script, and may exit. */
  guard = '';
  readonly #shell: Shell;
  readonly #socket: string;

  constructor(shell: Shell, socket: string) {
    this.#shell = shell;
    this.#socket = socket;
  }

  line(...args: readonly string[]): string {
    return ['lbctl', '--socket', this.#socket, ...args].map(shellQuote).join(' ');
  }

  async script(text: string): Promise<void> {
    const { status, stderr } = await this.#shell.run(`${this.guard} ${text}`);
    if (status !== 0) throw failure(lastLine(stderr) || `a command exited with ${status}`);
  }

  /** Ignores the exit status if there is a document, because that has the details. */
  async read<Value>(schema: z.ZodMiniType<Value>, ...args: readonly string[]): Promise<Value> {
    const { stdout, stderr } = await this.#shell.run(`${this.guard} ${this.line(...args, '--json')}`);
    try {
      return schema.parse(JSON.parse(stdout));
    } catch {
      throw failure(lastLine(stderr) || `unexpected output of ${this.line(...args)}`);
    }
  }
}

async function membersOf(lbctl: Lbctl): Promise<readonly Member[]> {
  const { members } = (await lbctl.read(MEMBERS, 'members')).election;
  const isDown = (state: string) => state === 'dead' || state === 'left';
  const requests = members.flatMap(({ state, facts }) =>
    isDown(state) ? [] : (facts?.forgetRequests.entries ?? []),
  );
  return members.map(({ name, node, isSelf, state, endpoint }) => ({
    name,
    node,
    isSelf,
    ip: endpoint.ip,
    isDown: isDown(state),
    isForgotten: isDown(state) && requests.includes(name),
  }));
}

function gossipSetting({ values }: z.infer<typeof CONFIG>, key: string): unknown {
  return values.find(({ path }) => path.join('.') === `gossip.${key}`)?.value;
}

function failure(message: string): LbdError {
  return new LbdError('rotation.host', message);
}
