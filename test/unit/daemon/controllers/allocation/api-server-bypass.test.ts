import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ApiServerBypass,
  BYPASS_MS,
  BYPASS_RETRY_MS,
} from '../../../../../src/daemon/controllers/allocation/api-server-bypass.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { FIRST_RETRY_MS } from '../../../../../src/nft/io/table-lifecycle.ts';

class Bench {
  hasHostPool = true;
  isAway = true;
  server = 'https://192.0.2.7:6443';
  proxyUrl: string | undefined;
  listening = 6_443;
  accepts = true;
  refusal: string | undefined;
  hasTable = false;
  readonly logged: string[] = [];
  #nowMs = 0;
  readonly #log = (_: unknown, event: string) => void this.logged.push(event);
  readonly bypass: ApiServerBypass = new ApiServerBypass({
    hasHostPool: () => this.hasHostPool,
    contact: () => this,
    isUnreachable: () => this.isAway,
    listensOn: (port) => port === this.listening,
    accepts: async () => this.accepts,
    socket: {
      hasEarlierTables: false,
      change: async () => {
        this.hasTable = this.refusal === undefined;
        return this.refusal;
      },
      remove: async () => {
        this.hasTable = false;
      },
      close: async () => {},
    },
    logger: {
      info: this.#log,
      problemsChanged: () => this.logged.push(...this.bypass.problems().map(({ code = '' }) => code)),
    },
    now: () => instant(this.#nowMs),
  });

  /** Whether the table is there after a poll that comes `ms` later. */
  async poll(ms = 0): Promise<boolean> {
    this.#nowMs += ms;
    await this.bypass.poll();
    return this.hasTable;
  }
}

test('ApiServerBypass bypasses kube-proxy until the API server has been reachable for a minute', async () => {
  const bench = new Bench();
  assert.deepEqual([await bench.poll(), await bench.poll(BYPASS_MS)], [true, true]);
  bench.isAway = false;
  assert.deepEqual([await bench.poll(BYPASS_MS - 1), await bench.poll(1)], [true, false]);
  assert.deepEqual(bench.logged, ['api-path.bypassing']);
});

for (const [what, change] of Object.entries<Partial<Bench>>({
  'without the pool': { hasHostPool: false },
  'while the API server answers': { isAway: false },
  'while nothing listens on its port': { listening: 80 },
  'for a loopback address': { server: 'https://127.0.0.1:6443' },
  'with a proxy': { proxyUrl: 'http://192.0.2.9:3128' },
  'without a kubeconfig': { server: '' },
}))
  test(`ApiServerBypass adds no rules ${what}`, async () => {
    assert.equal(await Object.assign(new Bench(), change).poll(), false);
  });

test('ApiServerBypass removes its rules when a firewall drops untracked packets, and tries again later', async () => {
  const bench = new Bench();
  await bench.poll();
  bench.accepts = false;
  assert.deepEqual([await bench.poll(), await bench.poll(BYPASS_RETRY_MS)], [false, false]);
  bench.accepts = true;
  assert.deepEqual([await bench.poll(BYPASS_RETRY_MS - 1), await bench.poll(1)], [false, true]);
  assert.deepEqual(bench.logged, [
    'api-path.bypassing',
    'api-bypass-rejected',
    'api-bypass-rejected',
    'api-path.bypassing',
  ]);
  assert.deepEqual(bench.bypass.problems(), []);
});

for (const isAway of [true, false])
  test(`ApiServerBypass reports rejected rules until ${isAway ? 'a retry succeeds' : 'the API server answers'}`, async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const bench = new Bench();
    bench.refusal = 'ENOENT';
    assert.deepEqual(
      [await bench.poll(), await bench.poll(), bench.logged],
      [false, false, ['api-bypass-rejected']],
    );
    assert.match(
      bench.bypass
        .problems()
        .map(({ code, text }) => `${code}: ${text}`)
        .join(),
      /^api-bypass-rejected: .*ENOENT/,
    );
    Object.assign(bench, isAway ? { refusal: undefined } : { isAway });
    t.mock.timers.tick(FIRST_RETRY_MS);
    assert.deepEqual([await bench.poll(), bench.bypass.problems()], [isAway, []]);
  });
