import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  notAllocatorError,
  readReassignRequest,
} from '../../../../../src/daemon/controllers/allocation/reassign-request.ts';
import {
  MAX_REASSIGN_MS,
  Reassignments,
} from '../../../../../src/daemon/controllers/allocation/reassignments.ts';
import { ControlRefusal } from '../../../../../src/daemon/messages/control-refusal.ts';
import type { ReassignDocument } from '../../../../../src/daemon/types.ts';
import { allocateInSteps } from '../../../../../src/ipam/allocate.ts';
import type { KubeStatus } from '../../../../../src/kube/io/cluster.ts';
import type { Service } from '../../../../../src/kube/types.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { applied, pool, run, service, usable } from '../../../ipam/fixtures.ts';

const POOLS = [pool('new', ['198.51.100.0/30'])];

function keyed(services: readonly Service[]) {
  return new Map(services.map((each) => [each.key, each]));
}

/** A host that reconciles on request, and whose API server accepts every status at once. */
class Host {
  services: readonly Service[];
  allocates = true;
  plansAsked = 0;
  readonly #reassignments: Reassignments;

  constructor(...services: readonly Service[]) {
    this.services = services;
    this.#reassignments = new Reassignments({
      host: 'h1',
      cluster: {
        services: () => keyed(this.services),
        mayAllocate: () => this.allocates,
        status: () => ({ allocator: { holder: 'h2', self: false, error: undefined } }) as KubeStatus,
      },
      onChange: () => this.plansAsked++,
      logger: SILENT_LOGGER,
    });
    this.plan();
  }

  plan(rounds = 1): void {
    for (let round = 0; round < rounds; round++) {
      const { services } = this;
      const input = {
        pools: POOLS,
        services,
        loadBalancerClass: undefined,
        availabilityOf: usable,
        probeAheadCount: 0,
        renumberings: this.#reassignments.renumberings(),
      };
      const result = runAllSteps(allocateInSteps(input));
      this.#reassignments.recordAllocation(input, result);
      this.services = applied(services, result);
    }
  }

  reassign(query: string): Promise<ReassignDocument> {
    return this.#reassignments.handleRequest(new URLSearchParams(query));
  }

  addresses(): readonly string[] {
    return this.services.map(({ ingress }) => ingress.map(({ ip }) => ip).join(' '));
  }
}

const OLD = [service('a', { status: ['192.0.2.1'] }), service('b', { status: ['192.0.2.2'] })];

test('lbctl reassign returns when the statuses are written, and allocation then continues as before', async () => {
  for (const [query, a, b] of [
    ['poolless', '198.51.100.0', '198.51.100.1'],
    ['poolless&keep-old', '198.51.100.0 192.0.2.1', '198.51.100.1 192.0.2.2'],
  ] as const) {
    const host = new Host(...OLD);
    const answer = host.reassign(query);
    assert.equal(host.plansAsked, 1);
    host.plan(2);
    const { services } = await answer;
    assert.deepEqual(
      services.map(({ state, after }) => `${state} ${after.join(' ')}`),
      [`written ${a}`, `written ${b}`],
    );
    host.plan(2);
    assert.deepEqual(host.addresses(), [a, b]);
  }
});

test('lbctl reassign --dry-run changes nothing', async () => {
  const host = new Host(...OLD);
  const { isDryRun, services } = await host.reassign('poolless&dry-run');
  assert.equal(isDryRun, true);
  assert.deepEqual(
    services.map(({ state, after }) => `${state} ${after}`),
    ['planned 198.51.100.0', 'planned 198.51.100.1'],
  );
  host.plan(2);
  assert.deepEqual([host.plansAsked, host.addresses()], [0, ['192.0.2.1', '192.0.2.2']]);
});

test('lbctl reassign reports a Service that gets no new VIP, was deleted, or has another allocator now', async () => {
  const [moving = assert.fail()] = OLD;
  const full = Array.from({ length: 4 }, (_, index) =>
    service(`x${index}`, { status: [`198.51.100.${index}`] }),
  );
  const reasonOf = async (host: Host, change: () => void) => {
    const answer = host.reassign('poolless');
    change();
    host.plan();
    return (await answer).services[0]?.reason ?? '';
  };
  assert.match(await reasonOf(new Host(...full, moving), () => {}), /has no free address: 4 in use/);
  const second = new Host(moving);
  assert.match(await reasonOf(second, () => (second.services = [])), /was deleted/);
  const third = new Host(moving);
  assert.match(await reasonOf(third, () => (third.allocates = false)), /another host is the allocator now/);
  await assert.rejects(third.reassign('poolless'), /h2 is the allocator/);
});

test('lbctl reassign returns within seconds, and reassignments that take over a minute are dropped', async (context) => {
  context.mock.timers.enable({ apis: ['setTimeout'] });
  const host = new Host(...OLD);
  const answer = host.reassign('poolless');
  context.mock.timers.tick(4_000);
  assert.deepEqual(
    (await answer).services.map(({ state }) => state),
    ['waiting', 'waiting'],
  );
  context.mock.timers.tick(MAX_REASSIGN_MS);
  host.plan(2);
  assert.deepEqual(host.addresses(), ['192.0.2.1', '192.0.2.2']);
});

test('readReassignRequest() rejects unknown names, and says what to do', () => {
  const services = keyed([service('web', { namespace: 'shop' }), service('web', { namespace: 'crm' })]);
  const { ledger } = run(POOLS, []);
  const read = (query: string) => readReassignRequest(new URLSearchParams(query), services, ledger.pools);
  assert.deepEqual(
    read('service=shop/web&service=crm/web&keep-old').services.map(({ key }) => key),
    ['shop/web', 'crm/web'],
  );
  assert.deepEqual(read('pool=new&dry-run'), {
    services: [],
    old: { kind: 'pool', name: 'new' },
    keepsOld: false,
    isFinish: false,
    isDryRun: true,
  });
  const refusals: readonly (readonly [string, RegExp])[] = [
    ['', /expected one of/],
    ['pool=new&poolless', /expected one of/],
    ['poolless&keep-old&finish', /expected one of \?keep-old and \?finish/],
    ['pool=old', /there is no pool "old"\. .*--poolless/],
    ['service=web', /expected one Service, got 2: shop\/web, crm\/web/],
    ['service=api', /no Service "api"/],
  ];
  for (const [query, message] of refusals) assert.throws(() => read(query), { message });
  assert.ok(notAllocatorError('h2') instanceof ControlRefusal);
  assert.equal(notAllocatorError('h2').message, 'h2 is the allocator now: run the command again');
  assert.match(notAllocatorError(undefined).message, /no host is the allocator now/);
});
