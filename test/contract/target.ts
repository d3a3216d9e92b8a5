/**
 * Runs the same statements about the API against the stand-in, and in `make test-all` also against the real kube-apiserver of each
 * version in `test/support/kubernetes-programs.ts`. Each start takes seconds of CPU time for each file.
 */

import assert from 'node:assert/strict';
import { after, before, describe } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { type Answer, Client } from '../support/apiserver/client.ts';
import { arrayOf, at, type JsonObject, stringOf } from '../support/apiserver/json.ts';
import { startRealApiServer } from '../support/apiserver/real.ts';
import { startApiServer } from '../support/apiserver/server.ts';
import type { ApiTarget } from '../support/apiserver/types.ts';
import { type Change, hasChange } from '../support/kubernetes-changes.ts';
import { kubernetesProgram, MINORS, missingProgramsOf } from '../support/kubernetes-programs.ts';
import { IS_TEST_ALL } from '../support/level.ts';
import { waitFor } from '../support/wait.ts';

export interface Context {
  readonly target: ApiTarget;
  readonly admin: Client;
  /** Whether the server is new enough to have this behaviour. */
  has(change: Change): boolean;
  /** A new, empty namespace for one test. */
  namespace(): Promise<string>;
  /** A client of a user; closed at the end. */
  client(as: ConstructorParameters<typeof Client>[1]): Client;
}

/** One server for all contracts of a file, because a real one takes seconds to start. */
class Kind {
  readonly name: string;
  readonly skip: string | false;
  readonly #start: () => Promise<ApiTarget>;
  #target: Promise<ApiTarget> | undefined;

  constructor(name: string, start: () => Promise<ApiTarget>, skip: string | false = false) {
    this.name = name;
    this.skip = skip;
    this.#start = start;
  }

  start(): Promise<ApiTarget> {
    this.#target ??= this.#start();
    return this.#target;
  }

  async close(): Promise<void> {
    const target = this.#target;
    this.#target = undefined;
    await (await target)?.close();
  }
}

const KINDS: readonly Kind[] = [
  new Kind('stand-in', startApiServer),
  ...(IS_TEST_ALL ? MINORS : []).map(
    (minor) =>
      new Kind(
        `kube-apiserver 1.${minor}`,
        () => startRealApiServer({ program: kubernetesProgram('kube-apiserver', minor) }),
        missingProgramsOf(minor, 'kube-apiserver', 'etcd'),
      ),
  ),
];

// Hooks of a contract do not run when its tests are left out by name.
after(() => Promise.all(KINDS.map((kind) => kind.close())));

type Contract = { readonly title: string; readonly define: (context: () => Context) => void };

const contracts: Contract[] = [];
let isDefined = false;
let namespaces = 0;

/** Defines the tests once per target; `context()` may be called inside tests and hooks only. */
export function contract(title: Contract['title'], define: Contract['define']): void {
  assert(!isDefined, 'a file must not await anything between its contracts');
  if (contracts.push({ title, define }) > 1) return;
  // Grouped by target, so that only one server runs at a time.
  for (const kind of KINDS) {
    describe(kind.name, { skip: kind.skip }, async () => {
      // The file's other contracts follow in this turn of the event loop.
      await setImmediate();
      isDefined = true;
      after(() => kind.close());
      for (const each of contracts) describe(each.title, () => defineFor(kind, each));
    });
  }
}

function defineFor(kind: Kind, { define }: Contract): void {
  let context: Context | undefined;
  const clients: Client[] = [];
  before(async () => {
    const target = await kind.start();
    const client: Context['client'] = (as) => {
      const made = new Client(target, as);
      clients.push(made);
      return made;
    };
    const admin = client('admin');
    const namespace = async (): Promise<string> => {
      namespaces += 1;
      const name = `contract-${namespaces}`;
      created(await admin.post('/api/v1/namespaces', { metadata: { name } }));
      return name;
    };
    const minor = Number(stringOf(ok(await admin.get('/version'))['gitVersion']).split('.')[1]);
    context = { target, admin, namespace, client, has: (change) => hasChange(minor, change) };
  });
  after(() => {
    for (const client of clients) client.close();
  });
  define(() => {
    assert(context !== undefined, 'context() was called before the server started');
    return context;
  });
}

export function servicesPath(namespace: string, name = '', rest = ''): string {
  return `/api/v1/namespaces/${namespace}/services${name === '' ? '' : `/${name}`}${rest}`;
}

/** A LoadBalancer Service without node ports, so that thousands of them fit. */
export function service(name: string, spec: JsonObject = {}, metadata: JsonObject = {}): JsonObject {
  return {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name, ...metadata },
    spec: { type: 'LoadBalancer', allocateLoadBalancerNodePorts: false, ports: [{ port: 80 }], ...spec },
  };
}

export function revisionOf(object: JsonObject): string {
  return stringOf(at(object, 'metadata', 'resourceVersion'));
}

export function nameOf(object: unknown): string {
  return stringOf(at(object, 'metadata', 'name'));
}

export function names(list: JsonObject): string[] {
  return arrayOf(list['items']).map(nameOf);
}

/** The object just created; fails with the server's answer otherwise. */
export function created(answer: Answer): JsonObject {
  assert.equal(answer.code, 201, answer.text);
  return answer.body;
}

export function ok(answer: Answer): JsonObject {
  assert.equal(answer.code, 200, answer.text);
  return answer.body;
}

/** Asserts a Failure with this code and reason, and returns it. */
export function refused(answer: Answer, code: number, reason: string): JsonObject {
  assert.equal(answer.code, code, answer.text);
  assert.equal(answer.body['kind'], 'Status', answer.text);
  assert.equal(answer.body['status'], 'Failure', answer.text);
  assert.equal(answer.body['code'], code, answer.text);
  assert.equal(answer.body['reason'], reason, answer.text);
  return answer.body;
}

/** Asserts 422 with a cause for this field. */
export function invalidAt(answer: Answer, field: string): void {
  const status = refused(answer, 422, 'Invalid');
  const fields = arrayOf(at(status, 'details', 'causes')).map((cause) => stringOf(at(cause, 'field')));
  assert(fields.includes(field), `expected a cause for ${field}, got ${fields.join(', ')}: ${answer.text}`);
}

/** Polls an assertion that another component makes true a moment later. */
export async function eventually(check: () => Promise<void>): Promise<void> {
  await waitFor(() => check().then(() => true), { describe: 'an assertion to hold' });
}
