import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { KubeProxyHealthController } from '../../../../src/daemon/controllers/kube-proxy-health-controller.ts';
import type { ServiceEligibility } from '../../../../src/daemon/plan/eligible-nodes.ts';
import { MAX_SAVED_UNREADY_VIPS, SavedUnreadyVips } from '../../../../src/daemon/state/saved-unready-vips.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';
import { waitFor } from '../../../support/wait.ts';
import { service } from '../../ipam/fixtures.ts';

const IP = '10.0.0.9' as Ip;

/** A server on its own port that answers with `status`, and the health checks of a Service with that port. */
class Bench {
  readonly checks: KubeProxyHealthController;
  status = 200;
  requests: string[] = [];
  changes = 0;
  held: readonly Ip[] = [];
  savedNodeIp: Ip | undefined;
  readonly #server: Server;

  private constructor(unreadyFile: string | undefined) {
    this.#server = createServer((request, response) => {
      this.requests.push(`${request.method} ${request.url}`);
      response.statusCode = this.status;
      response.end('{"service": {}}');
    });
    this.checks = new KubeProxyHealthController({
      node: 'n1',
      addresses: () => this.held.map((ip) => ({ ip, state: 'held' }) as AddressStatus),
      savedNodeIp: () => this.savedNodeIp,
      unreadyFile,
      logger: SILENT_LOGGER,
      onChange: () => {
        this.changes += 1;
      },
    });
  }

  static async start(t: TestContext, unreadyFile?: string): Promise<Bench> {
    const bench = new Bench(unreadyFile);
    bench.#server.listen(0, '127.0.0.1');
    await once(bench.#server, 'listening');
    t.after(() => bench.close());
    return bench;
  }

  close(): void {
    this.checks.close();
    this.#server.closeAllConnections();
    this.#server.close();
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  /** Why this host may not have the address, as far as the checks know. */
  unready(
    nodes: readonly string[] | undefined,
    isLastResort = false,
    unserved: ServiceEligibility['unserved'] = [],
  ): string | undefined {
    const web = service('web', { externalTrafficPolicy: 'Local', healthCheckNodePort: this.port });
    const bound = nodes === undefined ? undefined : new Set(nodes);
    const wanted: ServiceEligibility = {
      addresses: new Map([[IP, { ip: IP, nodes: bound, isLastResort }]]),
      nodeRules: NO_NODE_RULES,
      routedNodeRules: NO_NODE_RULES,
      isFresh: true,
      unserved,
    };
    const services = new Map([[web.key as ServiceKey, web]]);
    const desired = [{ ip: IP, services: [web.key] }];
    const { unready } = this.checks.withReadiness(wanted, desired, services, new Map());
    this.checks.apply();
    return unready?.get(IP);
  }
}

test('a host may take a VIP only after its health check returns 200', async (t) => {
  const bench = await Bench.start(t);
  assert.match(bench.unready(['n1']) ?? '', /not ready for default\/web: .* has not been checked yet/);
  await waitFor(() => bench.changes === 1, { describe: 'the answer' });
  assert.equal(bench.unready(['n1', 'n2']), undefined);
  assert.equal(bench.requests[0], 'GET /healthz');
});

test('the reason names the HTTP status if it is not 200, and the error if the server is down', async (t) => {
  const bench = await Bench.start(t);
  bench.status = 503;
  bench.unready(['n1']);
  const answered = `healthCheckNodePort 127.0.0.1:${bench.port} returned 503`;
  assert.deepEqual([bench.checks.problems(), bench.checks.counts().unknown], [[], 1], 'not known yet');
  await waitFor(() => bench.unready(['n1'])?.includes(answered), { describe: answered });
  assert.deepEqual(
    bench.checks.problems().map(({ text }) => text),
    [`kube-proxy on this host is not ready for default/web: its ${answered}`],
  );
  assert.deepEqual(bench.checks.counts(), { unknown: 0, ready: 0, unready: 1 });
  const { port } = bench;
  bench.close();
  const silent = await Bench.start(t);
  Object.defineProperty(silent, 'port', { value: port });
  silent.unready(['n1']);
  await waitFor(() => /ECONNREFUSED/.test(silent.unready(['n1']) ?? ''), { describe: 'the refusal' });
});

test('a VIP already on this host, as after a restart, stays until health checks fail', async (t) => {
  const bench = await Bench.start(t);
  bench.held = [IP];
  bench.status = 503;
  assert.equal(bench.unready(['n1']), undefined);
  await waitFor(() => bench.changes === 1, { describe: 'the fall' });
  assert.ok(bench.requests.length >= 3);
  assert.match(bench.unready(['n1']) ?? '', /returned 503/);
  const damper = { kind: 'kube-proxy', flaps: 1, remainingMs: 500, remainingPasses: 2 };
  assert.deepEqual(bench.checks.damperStatus(IP), damper);
});

function runtimeFile(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-unready-'));
  t.after(() => rmSync(directory, { recursive: true }));
  return join(directory, 'unready-vips.json');
}

test('a VIP on this host that was unready before a restart stays so until its health check passes', async (t) => {
  const file = runtimeFile(t);
  const previous = await Bench.start(t, file);
  previous.status = 503;
  previous.unready(['n1']);
  previous.close();

  const bench = await Bench.start(t, file);
  bench.held = [IP];
  const noServices = {
    addresses: new Map(),
    nodeRules: NO_NODE_RULES,
    routedNodeRules: NO_NODE_RULES,
    isFresh: false,
    unserved: [],
  };
  assert.ok(bench.checks.withReadiness(noServices, [], new Map(), new Map()).unready?.has(IP));
  assert.match(bench.unready(['n1']) ?? '', /has not been checked yet/);
  await waitFor(() => bench.changes === 1, { describe: 'the answer' });
  assert.equal(bench.unready(['n1']), undefined);
  assert.deepEqual([bench.checks.saved.inherited, new SavedUnreadyVips(file).inherited], [[], []]);
});

test('after a restart, more unready VIPs than fit into gossip stand for all VIPs', (t) => {
  const file = runtimeFile(t);
  const longIps = Array.from({ length: 200 }, (_, index) => `${'fd77:'.repeat(7)}${1_000 + index}` as Ip);
  for (const [count, isForAll] of [
    [MAX_SAVED_UNREADY_VIPS - 1, false],
    [longIps.length, true],
  ] as const) {
    new SavedUnreadyVips(file).save(longIps.slice(0, count));
    const restarted = new SavedUnreadyVips(file);
    assert.deepEqual(restarted.inherited, longIps.slice(0, Math.min(count, MAX_SAVED_UNREADY_VIPS)));
    assert.equal(restarted.wasUnready(IP), isForAll);
  }
});

test('the controller sends no health check when no endpoint is here, none is needed or all of them terminate', async (t) => {
  const bench = await Bench.start(t);
  bench.status = 503;
  assert.equal(bench.unready(undefined), undefined);
  assert.equal(bench.unready(['n2']), undefined);
  assert.equal(bench.unready(['n1'], true), undefined);
  const unserved = [{ ip: IP, key: 'default/web' as ServiceKey, reason: 'its endpoints are elsewhere' }];
  assert.equal(bench.unready(['n1'], false, unserved), undefined);
  await new Promise((resolve) => setTimeout(resolve, 50));
  assert.deepEqual(bench.requests, []);
});

test('while kube-proxy is ready for one namespace, the unready VIPs of another fit into gossip', async (t) => {
  const bench = await Bench.start(t);
  bench.held = [IP];
  const local = { externalTrafficPolicy: 'Local', healthCheckNodePort: bench.port } as const;
  const many = Array.from({ length: 100 }, (_, index) =>
    service(`s${index}`, { ...local, namespace: 'greedy' }),
  );
  const services = [service('web', local), ...many];
  const desired = services.map(({ key }, index) => ({
    ip: index === 0 ? IP : (`10.0.1.${index}` as Ip),
    services: [key],
  }));
  const addresses = new Map(desired.map(({ ip }) => [ip, { ip, nodes: new Set(['n1']) }]));
  const wanted = {
    addresses,
    nodeRules: NO_NODE_RULES,
    routedNodeRules: NO_NODE_RULES,
    isFresh: true,
    unserved: [],
  };
  const { unready } = bench.checks.withReadiness(
    wanted,
    desired,
    new Map(services.map((each) => [each.key, each])),
    new Map(),
  );
  assert.equal(unready?.size, 32);
});

test("until the Nodes are listed, the check goes to the Node's saved IP", async (t) => {
  const bench = await Bench.start(t);
  bench.savedNodeIp = '127.0.0.2' as Ip;
  bench.unready(['n1']);
  await waitFor(async () => bench.changes > 0, { describe: 'a result' });
  assert.match(bench.unready(['n1']) ?? '', /127\.0\.0\.2/);
});
