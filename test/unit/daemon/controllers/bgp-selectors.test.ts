import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { GRACEFUL_SHUTDOWN } from '../../../../src/bgp/constants.ts';
import { GRACEFUL_SHUTDOWN_MS } from '../../../../src/bgp/io/advertiser.ts';
import type { OwnLabels } from '../../../../src/bgp/selectors.ts';
import { renderPeers, routeText } from '../../../../src/cli/render/render-bgp.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Config } from '../../../../src/config/types.ts';
import { BgpController } from '../../../../src/daemon/controllers/bgp-controller.ts';
import type { PlannedVip } from '../../../../src/daemon/plan/vip-plan.ts';
import { bgpProblems } from '../../../../src/daemon/status/bgp-status.ts';
import type { Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { OneRouter } from '../../../support/bgp/one-router.ts';
import { waitFor } from '../../../support/wait.ts';
import { buildVipPlan } from '../../builders/vip-plan.ts';
import { prefix } from '../../iface/routed-kernel.ts';
import { service } from '../../ipam/fixtures.ts';
import { stopClocks } from '../../stop-clocks.ts';

/** The path attribute (RFC 1997). */
const COMMUNITIES = 8;
const LOOPBACK = '127.0.0.1' as Ip;
const AGGREGATE = '203.0.113.0/24';
const PUBLIC = { expose: 'internet' };
const LONG_UPTIME_MS = 60_000;

const peer = (name: string, { port }: OneRouter, more = '') =>
  `[[bgp.peer]]\nname = "${name}"\naddress = "${LOOPBACK}"\nport = ${port}\nhold_time = "90s"\n${more}\n`;
const rule = (...lines: readonly string[]) => `[[bgp.advertise]]\n${lines.join('\n')}\n`;
const ONLY_PUBLIC =
  rule('peers = ["isp"]', 'service_selector = "expose=internet"') +
  rule('peers = ["isp"]', 'withhold = true');
const ONLY_EDGE = rule('node_selector = "edge"') + rule('withhold = true');

const route = (last: number) => `203.0.113.${last}/32`;
const labelled = (name: string, labels: Labels, more: Partial<Service> = {}) =>
  service(name, { labels, ...more });

function configOf(toml: string): Config {
  const pool = `[[pool]]\nname = "public"\naddresses = ["${AGGREGATE}"]\n`;
  const parsed = parseConfig(`${pool}[bgp]\nasn = 64512\n${toml}`, 'f', { hostName: 'h1' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  return parsed.value.config;
}

/** The VIP 203.0.113.`last`. A text in `services` is an [[address]], or the key of a Service that lbd does not know. */
type Vip = {
  readonly last: number;
  readonly services: readonly (Service | string)[];
  readonly isAggregated?: true;
};

const WEB: Vip = { last: 1, services: [service('web')] };
const DB: Vip = { last: 2, services: [service('db')] };

/** BGP on a node with these labels. Its kernel has every VIP that was ever planned. */
class Node {
  readonly bgp: BgpController;
  readonly directory: string;
  #config: Config;
  #labels: OwnLabels;
  #vips: readonly Vip[] = [];
  readonly #held = new Set(['203.0.113.1' as Ip]);

  constructor(
    t: TestContext,
    toml: string,
    labels: OwnLabels,
    directory = mkdtempSync(join(tmpdir(), 'lbd-bgp-')),
  ) {
    this.directory = directory;
    this.#config = configOf(toml);
    this.#labels = labels;
    const known = () =>
      this.#vips.flatMap(({ services }) => services).filter((one) => typeof one !== 'string');
    this.bgp = new BgpController({
      config: this.#config,
      store: { descriptors: new Map(), keep: () => true, drop() {} },
      environment: { RUNTIME_DIRECTORY: directory },
      host: () => ({
        name: 'h1',
        gateways: [],
        nics: ['lo'],
        addresses: [{ ip: LOOPBACK, nic: 'lo' }],
        subnets: [],
        primaryIp: LOOPBACK,
        routers: new Map(),
      }),
      labels: () => this.#labels,
      links: () => [],
      nicsWithCarrier: () => ['lo'],
      ifIndexOf: () => 1,
      heldVips: () => this.#held,
      isOwnVip: () => true,
      heldRoutedVips: () => this.#held,
      poolOf: () => 'public',
      services: () => new Map(known().map((one) => [one.key, one])),
      endpointsOf: () => () => ({ here: 1, anywhere: 1 }),
      readPassword: () => new Uint8Array(0),
      logger: SILENT_LOGGER,
      onRemovable: () => {},
    });
    t.after(async () => {
      this.bgp.end('the test is over');
      await this.bgp.close();
      rmSync(directory, { recursive: true, force: true });
    });
    this.bgp.start();
  }

  serve(...vips: readonly Vip[]): this {
    this.#vips = vips;
    const addresses = vips.map(
      ({ last, services, isAggregated }): PlannedVip => ({
        ip: `203.0.113.${last}` as Ip,
        services: services.map((one) => (typeof one === 'string' ? one : one.key)),
        kind: 'virtual',
        route: prefix(isAggregated ? AGGREGATE : route(last)),
        placement: 'here',
        reason: undefined,
      }),
    );
    for (const { ip } of addresses) this.#held.add(ip);
    this.bgp.apply(buildVipPlan({ addresses }));
    return this;
  }

  label(labels: OwnLabels): void {
    this.#labels = labels;
    this.serve(...this.#vips);
  }

  /** Without a text, lbd only looks at the clock, as its timers would make it do. */
  reload(toml?: string): void {
    if (toml !== undefined) this.#config = configOf(toml);
    this.bgp.reconfigure(this.#config);
  }

  explain(last: number): string {
    const status = this.bgp.routeOf(`203.0.113.${last}` as Ip, (index) => `rule ${index + 1}`);
    assert.ok(status !== undefined);
    return routeText(status);
  }

  /** Each peer's name, and how many sessions it had. */
  sessions(): readonly string[] {
    return this.bgp.peers().map(({ name, sessions }) => `${name}: ${sessions}`);
  }

  problems(): readonly string[] {
    return bgpProblems(this.bgp.peers(), LONG_UPTIME_MS).map(({ text }) => text);
  }
}

async function routerOf(t: TestContext): Promise<OneRouter> {
  const router = await OneRouter.listen(64_513);
  t.after(() => router.close());
  return router;
}

/** Resolves when the router has the route with exactly these communities. */
async function hasCommunities(
  router: OneRouter,
  last: number,
  ...communities: readonly number[]
): Promise<void> {
  const wanted = communities.map((each) => each.toString(16).padStart(8, '0')).join('');
  await waitFor(
    () => {
      const found = router.routes().get(route(last));
      return found !== undefined && (found.attributes.get(COMMUNITIES) ?? '') === wanted;
    },
    { describe: `${route(last)} with the communities [${communities}]` },
  );
}

describe('node_selector of a peer', () => {
  test('a node that moves to another rack leaves its router as in a drain, and keeps its other sessions', async (t) => {
    const clock = stopClocks(t, 'boot');
    const [seven, eight, core] = [await routerOf(t), await routerOf(t), await routerOf(t)];
    const racks =
      peer('tor', seven, 'node_selector = "rack=7"') + peer('tor', eight, 'node_selector = "rack=8"');
    const node = new Node(t, racks + peer('core', core), { rack: '7' }).serve(WEB);
    await Promise.all([seven, core].map((router) => hasCommunities(router, 1)));
    assert.deepEqual(node.sessions(), ['tor: 1', 'core: 1']);

    node.label({ rack: '8' });
    node.serve(WEB, DB);
    await hasCommunities(seven, 1, GRACEFUL_SHUTDOWN);
    await Promise.all([eight, core].map((router) => router.has([route(1), route(2)])));
    await Promise.all([eight, core].map((router) => hasCommunities(router, 1)));
    await seven.has([route(1)]);
    assert.equal(new Set(node.sessions()).size, 3, 'metrics need a name for each session');

    clock.advance(GRACEFUL_SHUTDOWN_MS);
    node.reload();
    await seven.has([]);
    assert.deepEqual(node.sessions().toSorted(), ['core: 1', 'tor: 1']);
  });

  test('a label that returns in time keeps the session', async (t) => {
    const clock = stopClocks(t, 'boot');
    const router = await routerOf(t);
    const node = new Node(t, peer('tor', router, 'node_selector = "bgp"'), { bgp: '' }).serve(WEB);
    await hasCommunities(router, 1);
    node.label({});
    await hasCommunities(router, 1, GRACEFUL_SHUTDOWN);
    node.label({ bgp: '' });
    clock.advance(GRACEFUL_SHUTDOWN_MS);
    node.reload();
    await hasCommunities(router, 1);
    assert.deepEqual(node.sessions(), ['tor: 1']);
  });

  test('a session of the previous process that no longer matches is shut down gracefully', async (t) => {
    const clock = stopClocks(t, 'boot');
    const router = await routerOf(t);
    const toml = peer('tor', router, 'node_selector = "bgp"');
    const before = new Node(t, toml, { bgp: '' }).serve(WEB);
    await router.has([route(1)]);
    await before.bgp.handOver();
    const node = new Node(t, toml, {}, before.directory);
    await hasCommunities(router, 1, GRACEFUL_SHUTDOWN);
    clock.advance(GRACEFUL_SHUTDOWN_MS);
    node.reload();
    await router.has([]);
    assert.deepEqual(node.sessions(), []);
  });

  test('a node that matches two peers with the same session has only the first', async (t) => {
    const router = await routerOf(t);
    const first = peer('a', router, 'node_selector = "a"\nlocal_asn = 64999');
    const node = new Node(t, first + peer('b', router, `node_selector = "b"\nsource = "${LOOPBACK}"`), {
      b: '',
    });
    node.serve(WEB);
    await router.has([route(1)]);
    node.label({ a: '', b: '' });
    assert.deepEqual(node.sessions(), ['a: 0']);
    assert.match(node.explain(1), /not to b: duplicates the session of the earlier peer a/);
  });

  test('a host that is not a node matches no selector, has no problem, and says why it has no peer', async (t) => {
    const node = new Node(t, peer('tor', await routerOf(t), 'node_selector = "!edge"'), 'not-a-node').serve(
      WEB,
    );
    assert.deepEqual([node.sessions(), node.problems(), node.bgp.hasNoSession], [[], [], false]);
    const document = runAllSteps(node.bgp.document(String, () => undefined));
    assert.ok(document !== undefined);
    const reason = 'node_selector "!edge" does not match a host that is not a node';
    assert.match(renderPeers(document, plainPaint), new RegExp(`^tor .* not selected .* ${reason}$`, 'm'));
    assert.equal(node.explain(1), `not advertised; not to tor: ${reason}`);
  });
});

describe('node_selector of a rule', () => {
  test('a route that the node leaves to others goes as in a drain, and a new one is not advertised meanwhile', async (t) => {
    const clock = stopClocks(t, 'boot');
    const router = await routerOf(t);
    const node = new Node(t, peer('tor', router) + ONLY_EDGE, { edge: '' }).serve(WEB);
    await hasCommunities(router, 1);
    assert.equal(node.explain(1), 'advertised to tor; matches node_selector "edge" (rule 1)');
    node.label({});
    await hasCommunities(router, 1, GRACEFUL_SHUTDOWN);
    clock.advance(GRACEFUL_SHUTDOWN_MS - 1);
    node.label({ other: '' });
    node.serve(WEB, DB);
    assert.equal(node.bgp.peers()[0]?.advertised.v4, 1);
    clock.advance(1);
    node.reload();
    await router.has([]);
    assert.equal(
      node.explain(1),
      'not advertised; withheld from tor: rule 2; does not match node_selector "edge" (rule 1)',
    );
    assert.deepEqual(node.sessions(), ['tor: 1']);
  });
});

describe('while the labels of the node are unknown', () => {
  test('sessions and routes that depend on a selector are held back', async (t) => {
    const [selected, any] = [await routerOf(t), await routerOf(t)];
    const rules = rule('service_selector = "expose"') + rule('node_selector = "inner"', 'withhold = true');
    const node = new Node(
      t,
      peer('tor', selected, 'node_selector = "!inner"') + peer('core', any) + rules,
      undefined,
    );
    node.serve(DB, { last: 1, services: [labelled('web', PUBLIC)] });
    await any.has([route(1)]);
    assert.deepEqual(node.sessions(), ['core: 1', 'tor: 0']);
    assert.match(
      node.problems().join('\n'),
      /core.*no new routes until.*\n.*tor is not connected: .*not known yet/,
    );
    node.label({});
    await Promise.all([selected, any].map((router) => router.has([route(1), route(2)])));
    assert.deepEqual(node.problems(), []);
  });

  for (const [what, ofPeer, rules] of [
    ['peer', 'node_selector = "edge"', ''],
    ['rule', '', ONLY_EDGE],
  ] as const)
    test(`a router keeps the routes of the previous lbd and gets no others, with the selector of a ${what}`, async (t) => {
      const router = await routerOf(t);
      const toml = peer('tor', router, ofPeer) + rules;
      const before = new Node(t, toml, { edge: '' }).serve(WEB);
      await router.has([route(1)]);
      await before.bgp.handOver();
      await router.has([]);
      const node = new Node(t, toml, undefined, before.directory).serve(WEB, DB);
      await router.has([route(1)]);
      assert.equal(node.bgp.peers()[0]?.advertised.v4, 1);
      node.label({ edge: '' });
      await router.has([route(1), route(2)]);
      assert.deepEqual(node.sessions(), ['tor: 1']);
    });
});

describe('service_selector', () => {
  test('a change of labels applies at once, and neither an [[address]] nor an unknown Service matches', async (t) => {
    stopClocks(t, 'boot');
    const router = await routerOf(t);
    const rules = rule('service_selector = "!private"') + rule('withhold = true');
    const others = [
      { last: 8, services: ['dns'] },
      { last: 9, services: ['default/unknown'] },
    ];
    const node = new Node(t, peer('isp', router) + rules, {}).serve(WEB, ...others);
    await router.has([route(1)]);
    node.serve({ last: 1, services: [labelled('web', { private: '' })] }, ...others);
    await router.has([]);
    assert.match(
      node.explain(1),
      /withheld from isp: rule 2; does not match service_selector "!private" \(rule 1\)/,
    );
    assert.match(node.explain(9), /labels are not known/);
  });

  test('a shared VIP is matched by the Services in the namespace of the oldest one', async (t) => {
    const router = await routerOf(t);
    const rules =
      rule('service_selector = "private"', 'withhold = true') +
      rule('service_selector = "gold"', 'communities = ["0:1"]') +
      rule('service_selector = "silver"', 'communities = ["0:2"]');
    const stranger = (name: string, labels: Labels) =>
      labelled(name, labels, { namespace: 'another', createdAt: 5 });
    const younger = (name: string, labels: Labels) => labelled(name, labels, { createdAt: 9 });
    new Node(t, peer('isp', router) + rules, {}).serve(
      { last: 1, services: [labelled('a', { gold: '' }), younger('b', { private: '' })] },
      { last: 2, services: [labelled('c', { silver: '' }), younger('d', { gold: '' }), younger('e', {})] },
      { last: 3, services: [stranger('f', { private: '' }), labelled('g', { silver: '' })] },
      { last: 4, services: [stranger('h', { gold: '' }), labelled('i', { private: '' })] },
    );
    await router.has([route(2), route(3)]);
    await hasCommunities(router, 2, 1);
    await hasCommunities(router, 3, 2);
  });

  const exposed: Vip = { last: 1, services: [labelled('web', PUBLIC)], isAggregated: true };
  const hidden: Vip = { ...DB, isAggregated: true };

  test('the peers of the rule get host routes in place of an aggregate, and the others keep it', async (t) => {
    const [isp, tor] = [await routerOf(t), await routerOf(t)];
    const node = new Node(t, peer('isp', isp) + peer('tor', tor) + ONLY_PUBLIC, {});
    node.serve(exposed, hidden, {
      last: 3,
      services: [labelled('own', {}, { externalTrafficPolicy: 'Local' })],
    });
    await Promise.all([isp.has([route(1)]), tor.has([AGGREGATE, route(3)])]);
    assert.match(node.explain(2), /^advertised to tor; withheld from isp: rule 2/);
  });

  test('a VIP stays on the host until its host route is withdrawn, although the aggregate stays', async (t) => {
    stopClocks(t, 'boot');
    const isp = await routerOf(t);
    const node = new Node(t, peer('isp', isp) + ONLY_PUBLIC, {}).serve(exposed, hidden);
    await isp.has([route(1)]);
    node.serve(hidden);
    assert.ok(!node.bgp.mayRemove('203.0.113.1' as Ip));
  });

  test('a reload that adds the rule keeps the aggregate until the host routes replace it', async (t) => {
    const isp = await routerOf(t);
    const node = new Node(t, peer('isp', isp), {}).serve(exposed, hidden);
    await isp.has([AGGREGATE]);
    node.reload(peer('isp', isp) + ONLY_PUBLIC);
    assert.equal(node.bgp.peers()[0]?.advertised.v4, 1);
    await isp.has([route(1)]);
    node.reload(peer('isp', isp));
    await isp.has([AGGREGATE]);
  });

  test('an old Service that changes its labels displaces no other under max_prefixes (safety rule 14)', async (t) => {
    const isp = await routerOf(t);
    const young: Vip = { last: 1, services: [labelled('web', PUBLIC, { createdAt: 9 })], isAggregated: true };
    const node = new Node(t, peer('isp', isp, 'max_prefixes = 1') + ONLY_PUBLIC, {}).serve(young, hidden);
    await isp.has([route(1)]);
    node.serve(young, { ...hidden, services: [labelled('db', PUBLIC)] });
    assert.match(node.explain(1), /^advertised to isp/);
    assert.match(node.explain(2), /its limit of 1 IPv4 routes/);
  });
});
