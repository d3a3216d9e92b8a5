import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  plannedLayer2Vips,
  planVips,
  routedVipsOf,
  type VipPlan,
  type VipPlanInput,
} from '../../../../src/daemon/plan/vip-plan.ts';
import { otherNodes } from '../../../../src/daemon/state/cluster-hosts.ts';
import { membersOfRoutedVip } from '../../../../src/daemon/status/routed-members.ts';
import { unplacedVips, whereIs } from '../../../../src/daemon/status/vip-location.ts';
import type { Wanted } from '../../../../src/election/types.ts';
import type { NodeName, Service, ServiceKey } from '../../../../src/kube/types.ts';
import { formatPrefix, type Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { NO_FACTS } from '../../../../src/placement/facts/facts.ts';
import { checkFacts } from '../../../../src/placement/facts/health.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import type { AddressCheckState, HostState } from '../../../../src/placement/types.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { service } from '../../ipam/fixtures.ts';

const LOCAL = '10.0.0.9' as Ip;
const IP = '203.0.113.5' as Ip;

function hosts(...nodes: readonly string[]): readonly HostState[] {
  const common = {
    isUsable: true,
    isDrained: false,
    isBooting: false,
    facts: NO_FACTS,
  };
  return nodes.map((node) => ({ ...common, name: node.replace('n', 'h'), node }));
}

type Change = Partial<VipPlanInput> &
  Partial<Omit<Wanted, 'addresses'>> & {
    readonly on?: Wanted['addresses'];
    readonly excludedNodes?: ReadonlySet<string>;
    readonly unhealthyNodes?: ReadonlyMap<string, string>;
  };

/** One routed VIP and one layer 2 VIP of the Service `default/web`, on h1. */
function input(
  {
    on: addresses = new Map(),
    excludedNodes = new Set(),
    unhealthyNodes = new Map(),
    unready,
    ...change
  }: Change = {},
  policy: Service['externalTrafficPolicy'] = 'Cluster',
) {
  const web = service('web', { externalTrafficPolicy: policy });
  return runAllSteps(
    planVips({
      desired: [
        { ip: LOCAL, services: [web.key] },
        { ip: IP, services: [web.key] },
      ],
      withheld: [],
      ipsToProbe: () => [],
      isAllocator: true,
      areServicesListed: true,
      hasGossip: true,
      wanted: {
        addresses,
        nodeRules: nodeRulesOf({ isExcluded: excludedNodes, faults: unhealthyNodes }),
        isFresh: true,
        ...(unready && { unready }),
      },
      others: hosts('n2'),
      host: 'h1',
      node: 'n1',
      isDrained: false,
      isBooting: false,
      services: new Map([[web.key, web]]),
      endpointsSynced: true,
      whyModeUnknown: { v4: undefined, v6: undefined },
      routeOf: (ip) =>
        ip === LOCAL
          ? undefined
          : {
              route: { network: '203.0.113.0' as Ip, length: 24 },
              reason: undefined,
              reservedReason: undefined,
              isInPool: true,
            },
      ...change,
    }),
  );
}

function shown(split: VipPlan): string {
  const [address, ...others] = routedVipsOf(split);
  assert.ok(address !== undefined && others.length === 0);
  const { placement, route, reason } = address;
  return `${placement} ${formatPrefix(route)}${reason === undefined ? '' : `: ${reason}`}`;
}

function on(...nodes: readonly string[]): Wanted['addresses'] {
  return new Map([[IP, { ip: IP, nodes: new Set(nodes) }]]);
}

test('planVips() separates layer 2 VIPs, and puts routed VIPs on every host', () => {
  const split = input();
  assert.deepEqual(
    plannedLayer2Vips(split).map(({ ip }) => ip),
    [LOCAL],
  );
  assert.equal(shown(split), 'here 203.0.113.0/24');
});

test('planVips() gives an address with externalTrafficPolicy Local a host route, on hosts with an endpoint only', () => {
  assert.equal(shown(input({ on: on('n1', 'n2') }, 'Local')), 'here 203.0.113.5/32');
  const policy = 'no host is eligible now: its externalTrafficPolicy is Local, and';
  assert.equal(
    shown(input({ on: on('n3', 'n2') }, 'Local')),
    'elsewhere 203.0.113.5/32: its externalTrafficPolicy is Local, and it has endpoints only on other nodes: n2, n3',
  );
  const nowhere = input({ on: on() }, 'Local');
  assert.equal(shown(nowhere), `nowhere 203.0.113.5/32: ${policy} no node has a usable endpoint`);
});

test('planVips() keeps an address off this host when kube-proxy is not ready for it, unless no other host can serve it', () => {
  const unready = new Map([[IP, 'kube-proxy is not ready here']]);
  const split = input({ on: on('n1', 'n2'), unready }, 'Local');
  assert.equal(shown(split), 'elsewhere 203.0.113.5/32: kube-proxy is not ready here');
  assert.match(shown(input({ on: on('n1'), unready }, 'Local')), /^here .*kube-proxy.*no better host/);
  assert.match(shown(input({ on: on('n2'), unready }, 'Local')), /it has endpoints only on other nodes: n2/);
});

test('planVips() changes nothing while the endpoints of an address are unknown', () => {
  const unsynced = { endpointsSynced: false };
  assert.match(shown(input(unsynced, 'Local')), /^unknown 203\.0\.113\.5\/32: it is not known yet/);
  assert.equal(shown(input(unsynced)), 'here 203.0.113.0/24', 'nobody asks for endpoints');
});

test('planVips() says that lbd is stopping when that is why the host drains', () => {
  const stopping = input({ isDrained: true, isStopping: true });
  assert.match(shown(stopping), /^elsewhere .*: this host: its lbd is stopping$/);
});

test('planVips() gives nothing to a drained or excluded host', () => {
  assert.match(shown(input({ isDrained: true })), /^elsewhere .*: this host: it is drained/);
  assert.match(shown(input({ excludedNodes: new Set(['n1']) })), /^elsewhere .*: its node n1 is excluded/);
  assert.match(shown(input({ excludedNodes: new Set(['n2']) })), /^here /);
});

test('planVips() keeps an address on a drained host while no other host may serve it', () => {
  const drained = (...names: readonly string[]) =>
    hosts(...names).map((host) => ({ ...host, isDrained: true }));
  const all = { isDrained: true, others: drained('n2') };
  assert.match(shown(input(all)), /^here .*: this host: it is drained, but no better host is available$/);
  const only = { isDrained: true, others: [...hosts('n2'), ...drained('n3')] };
  assert.match(shown(input({ ...only, on: on('n1') }, 'Local')), /^here /, 'no other host has an endpoint');
  assert.match(shown(input({ ...only, on: on('n1', 'n3') }, 'Local')), /^here /, 'n3 is drained, too');
  assert.match(shown(input({ ...only, on: on('n1', 'n2') }, 'Local')), /^elsewhere .*is drained$/);
  assert.match(shown(input({ ...only, on: on('n3') }, 'Local')), /^elsewhere /);
  assert.match(shown(input({ ...only, endpointsSynced: false }, 'Local')), /^unknown /, 'after a restart');
  const lone = { isDrained: true, others: undefined };
  assert.match(shown(input({ ...lone, on: on('n1') }, 'Local')), /^here /, 'without gossip');
  assert.match(shown(input({ ...lone, on: on('n1', 'n2') }, 'Local')), /^elsewhere /, 'without gossip');
});

test('planVips() leaves an address to hosts that can forward already while this host has just booted', () => {
  const isBooting = true;
  const waits = /^elsewhere .*: this host: it has booted and cannot forward traffic yet/;
  assert.match(shown(input({ isBooting })), waits);
  const booting = hosts('n2').map((host) => ({ ...host, isBooting }));
  assert.match(shown(input({ isBooting, others: booting })), /^here /, 'all boot at once');
  const isDrained = true;
  const drained = hosts('n2').map((host) => ({ ...host, isDrained }));
  assert.match(shown(input({ isBooting, others: drained })), waits, 'the other is drained');
  assert.match(
    shown(input({ isDrained, others: booting })),
    /^here /,
    'this host is drained, the other boots',
  );
  assert.match(
    shown(input({ isDrained, isBooting, others: booting })),
    /^elsewhere .*is drained$/,
    'both boot',
  );
  assert.match(shown(input({ isBooting, others: [] })), /^here /, 'a single host');
  assert.match(shown(input({ isBooting, on: on('n1') }, 'Local')), /^here /, 'the only one with an endpoint');
  assert.match(shown(input({ isBooting, others: undefined })), waits, 'without gossip');
});

test('planVips() takes a routed [[address]] off a host whose check fails only when it may pass elsewhere', () => {
  const rule = { allows: () => true, name: 'dns' };
  const onAny = new Map([[IP, { ip: IP, nodes: undefined, rule }]]);
  const standing = (own: AddressCheckState, others: VipPlanInput['others']) =>
    shown(input({ on: onAny, checkStates: new Map([['dns', own]]), others })).split(' ')[0];
  const saying = (state: AddressCheckState) => {
    const facts = gossiped(checkFacts([['dns', state]]));
    return hosts('n2').map((host) => ({ ...host, facts }));
  };
  assert.equal(standing('able', saying('able')), 'here');
  assert.equal(standing('keeps', saying('able')), 'here');
  for (const own of ['late', 'unable'] as const) {
    assert.equal(standing(own, saying('able')), 'elsewhere');
    for (const other of ['keeps', 'late', 'unable'] as const)
      assert.equal(standing(own, saying(other)), 'kept', `${own} here, ${other} there`);
    const nodes = (...names: readonly string[]) =>
      otherNodes(new Map((names as readonly NodeName[]).map((name) => [name, { name }])), 'n1');
    assert.equal(standing(own, undefined), 'elsewhere', 'without gossip and cluster');
    assert.equal(standing(own, nodes('n1', 'n2')), 'elsewhere', 'without gossip');
    assert.equal(standing(own, nodes('n1')), 'kept', 'a single host');
  }
});

test('planVips() says why no host may serve an address', () => {
  const reasons = (...given: Parameters<typeof input>) =>
    routedVipsOf(input(...given)).flatMap(({ placement, reason }) =>
      placement === 'nowhere' ? [reason] : [],
    );
  const excludedNodes = new Set(['n1', 'n2']);
  assert.match(
    reasons({ excludedNodes })[0] ?? '',
    /: h1: its node n1 is excluded .*; h2: its node n2 is excluded/,
  );
  assert.match(
    reasons({ excludedNodes, on: on('n2') }, 'Local')[0] ?? '',
    /on n2, where no host is eligible: h2: its node n2 is excluded/,
  );
  assert.match(
    reasons({ on: on('n9') }, 'Local')[0] ?? '',
    /endpoints are on n9, where no host is eligible$/,
  );
  assert.deepEqual(reasons({ excludedNodes: new Set(['n1']) }), []);
  assert.deepEqual(reasons({ excludedNodes, others: undefined }), [], 'other hosts are not known');
  const whyModeUnknown = { v4: 'too early', v6: undefined };
  assert.deepEqual(reasons({ excludedNodes, whyModeUnknown }), []);
});

test('planVips() leaves a VIP to other hosts when this host’s Node is unhealthy and another host can serve it', () => {
  const unhealthyNodes = new Map([['n1', 'was deleted']]);
  assert.equal(
    shown(input({ unhealthyNodes })),
    'elsewhere 203.0.113.0/24: this host: its node n1 was deleted, and another host is eligible',
  );
  const all = new Map([...unhealthyNodes, ['n2', 'was deleted']]);
  for (const more of [
    { unhealthyNodes: all },
    { unhealthyNodes, others: undefined },
    { unhealthyNodes, others: [] },
    { unhealthyNodes, excludedNodes: new Set(['n2']) },
  ])
    assert.match(shown(input(more)), /^here /);
  assert.match(shown(input({ unhealthyNodes, on: on('n1') }, 'Local')), /^here /);
});

test('planVips() adds no address while the subnets of other hosts are unknown', () => {
  const whyModeUnknown = { v4: 'too early', v6: undefined };
  assert.equal(shown(input({ whyModeUnknown })), 'unknown 203.0.113.0/24: too early');
  assert.match(shown(input({ whyModeUnknown, isDrained: true })), /^elsewhere/);
  assert.equal(shown(input({ whyModeUnknown: { v4: undefined, v6: 'too early' } })), 'here 203.0.113.0/24');
});

test('planVips() treats a shared address as Local when one of its Services has externalTrafficPolicy Local', () => {
  const [one, two] = [service('one'), service('two', { externalTrafficPolicy: 'Local' })];
  const services = new Map<ServiceKey, Service>([one, two].map((each) => [each.key, each]));
  const desired = [{ ip: IP, services: [one.key, two.key] }];
  assert.equal(shown(input({ services, desired, on: on('n1') })), 'here 203.0.113.5/32');
});

test('planVips() adds an address outside every pool to no host, and keeps it where it already is', () => {
  const split = input({
    routeOf: () => ({
      route: { network: IP, length: 32 },
      reason: undefined,
      reservedReason: undefined,
      isInPool: false,
    }),
    desired: [{ ip: IP, services: [] }],
  });
  assert.equal(shown(split), 'kept 203.0.113.5/32: it is not in any pool or host subnet');
  assert.equal(placeOf(split, service('web').key), undefined);
});

test('planVips() does not add a VIP that this host depends on, and keeps it where it already is', () => {
  const protectedPeerAt = (ip: Ip) => (ip === IP ? `${ip} is a router` : undefined);
  const plan = input({ protectedPeerAt });
  assert.equal(shown(plan), `kept 203.0.113.0/24: this host needs it: ${IP} is a router`);
  assert.equal(placeOf(plan, service('web').key), 'by routing', 'other hosts do not need it');
  assert.deepEqual(
    membersOfRoutedVip(IP, plan).map(({ name, role, reason }) => `${name} ${role}: ${reason}`),
    ['h2 owner: it serves the VIP', `h1 ineligible: this host needs it: ${IP} is a router`],
  );
});

test('a VIP that its only host depends on is unplaced, unless the host already holds it', () => {
  const plan = input({ protectedPeerAt: () => 'it is a router', others: [] });
  const unplaced = (...present: readonly Ip[]) =>
    unplacedVips(plan, { presentVips: () => new Set(present) }, undefined).map(({ ip }) => ip);
  assert.deepEqual([unplaced(), unplaced(IP)], [[IP], []]);
});

function placeOf(plan: ReturnType<typeof input>, key: ServiceKey): string | undefined {
  const planned = new Map(plan.addresses.map((address) => [address.ip, address]));
  const held = plan.addresses.filter(({ placement }) => placement === 'here');
  const addresses = new Map(held.map(({ ip }) => [ip, { state: 'held', reason: undefined } as const]));
  const facts = { host: 'h1', planned, addresses, owners: new Map(), unserved: [] };
  const where = whereIs(IP, key, facts);
  return where.kind === 'served' ? where.location : undefined;
}

test('a routed VIP that no host serves is reported in the condition, the problems and the explanation', () => {
  const plan = input({ excludedNodes: new Set(['n1', 'n2']) });
  const web = service('web');
  assert.equal(placeOf(plan, web.key), undefined);
  assert.deepEqual(
    unplacedVips(plan, { presentVips: () => new Set() }, undefined).map(({ ip }) => ip),
    [IP],
  );
  assert.deepEqual(
    membersOfRoutedVip(IP, plan).map(({ name, role, reason }) => `${name} ${role}: ${reason}`),
    ['h1', 'h2'].map((name) => {
      return `${name} ineligible: its node ${name.replace('h', 'n')} is excluded from load balancing`;
    }),
  );
});

test('a routed VIP is not announced while this host does not serve it and knows no other host', () => {
  const unknown = { others: undefined, hasGossip: false };
  for (const plan of [input({ ...unknown, isDrained: true }), input({ ...unknown, on: on('n2') }, 'Local')]) {
    assert.equal(placeOf(plan, service('web').key), undefined);
    assert.deepEqual(
      routedVipsOf(plan).map(({ placement, others }) => [placement, others]),
      [['elsewhere', 'unknown']],
    );
  }
});

test('the explanation of a routed VIP names the hosts that serve it', () => {
  const plan = input({ excludedNodes: new Set(['n2']) });
  assert.equal(placeOf(plan, service('web').key), 'by routing');
  assert.deepEqual(
    membersOfRoutedVip(IP, plan).map(({ name, role }) => `${name} ${role}`),
    ['h1 owner', 'h2 ineligible'],
  );
});

test('a drained host keeps serving the VIPs for which no other host is eligible', () => {
  const isDrained = true;
  assert.match(shown(input({ isDrained, on: on('n1') }, 'Local')), /^here /);
  assert.match(shown(input({ isDrained, on: on('n1', 'n2') }, 'Local')), /^elsewhere /);
  const others = hosts('n2').map((host) => ({ ...host, isDrained }));
  assert.match(shown(input({ isDrained, others })), /^here /);
});

test('planVips() looks at each host as often for thousands of addresses as for one', () => {
  const looks = (addresses: number, change: Change) => {
    let count = 0;
    const others = hosts('n2', 'n3').map((host) => ({
      ...host,
      isDrained: true,
      get isUsable() {
        count += 1;
        return true;
      },
    }));
    const desired = Array.from({ length: addresses }, (_, index) => {
      return { ip: `203.0.113.${index}` as Ip, services: ['default/web'] };
    });
    input({ desired, others, ...change });
    return count;
  };
  for (const change of [{ isDrained: true }, { excludedNodes: new Set(['n1', 'n2', 'n3']) }])
    assert.equal(looks(200, change), looks(1, change));
});
