import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderExplanation } from '../../../../src/cli/render/render-explain.ts';
import { ControlRefusal } from '../../../../src/daemon/messages/control-refusal.ts';
import { type ExplainSources, explain } from '../../../../src/daemon/status/explain.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { type Ip, parseRange } from '../../../../src/lib/ip.ts';
import { plainPaint } from '../../../../src/lib/text/table.ts';
import { owner } from '../../cli/support/election-status.ts';
import { service } from '../../ipam/fixtures.ts';

const X = '192.0.2.10' as Ip;
const KEY = 'default/a' as ServiceKey;

function sources(change: Partial<ExplainSources> = {}): ExplainSources {
  const range = parseRange('192.0.2.0/24');
  assert.ok(range.ok);
  return {
    hostName: 'edge-1',
    served: { loadBalancerClass: undefined },
    services: new Map([service('a', { status: [X] }), service('b')].map((each) => [each.key, each])),
    allocations: [
      { kind: 'settled', service: KEY, addresses: [X], foreign: [], unmet: undefined, explain: 'keeps it' },
      {
        kind: 'refused',
        service: 'default/b' as ServiceKey,
        code: 'pool-exhausted',
        reason: 'no free one',
        stale: [],
      },
    ],
    pools: [{ name: 'p', ranges: [range.value] }],
    statusOf: ({ key }) =>
      key === KEY
        ? { name: key, addresses: [X], state: 'announced', reason: undefined }
        : { name: key, addresses: [], state: 'refused', reason: 'no free one' },
    isUnwritten: () => false,
    ownStatusOf: () => undefined,
    routeOf: () => undefined,
    releaseOf: () => undefined,
    isKept: () => true,
    whyUnavailable: () => undefined,
    ownerOf: (ip) => owner(ip),
    membersOf: () => [{ name: 'edge-2' as never, role: 'owner', rank: 0, reason: 'owns it' }],
    ...change,
  };
}

function refusalOf(subject: string, change: Partial<ExplainSources> = {}): string {
  try {
    explain(subject, sources(change));
  } catch (error) {
    assert.ok(error instanceof ControlRefusal);
    return `${error.status}: ${error.message}`;
  }
  return assert.fail('it was explained');
}

test('explain() gives the same answer for a Service’s key, its name and its address', () => {
  const expected = {
    version: 1,
    host: 'edge-1',
    gossips: true,
    services: [
      { name: 'default/a', state: 'announced', addresses: [X], allocation: 'keeps it', reason: undefined },
    ],
    addresses: [
      {
        ip: X,
        pool: 'p',
        local: undefined,
        owner: owner(X),
        members: [{ name: 'edge-2', role: 'owner', rank: 0, reason: 'owns it' }],
        obstacle: undefined,
      },
    ],
  };
  for (const subject of ['default/a', 'a', 'service/a', 'svc/a', X])
    assert.deepEqual(explain(subject, sources()), expected);
});

test('explain() gives the reason once when a Service has no address', () => {
  const { services, addresses } = explain('b', sources());
  assert.deepEqual(addresses, []);
  assert.deepEqual(services, [
    { name: 'default/b', state: 'refused', addresses: [], allocation: 'no free one', reason: undefined },
  ]);
});

test('explain() says why this lbd does not serve a Service', () => {
  const other = { ...service('c'), loadBalancerClass: 'example.com/x' };
  const cluster = { ...service('d'), type: 'ClusterIP' };
  const services = new Map([other, cluster].map((each) => [each.key, each]));
  const leftAlone = [{ service: other, cause: 'class', hasPoolAddress: false }] as const;
  const texts = ['c', 'd'].map(
    (name) => explain(name, sources({ services, leftAlone })).services[0]?.allocation,
  );
  assert.deepEqual(texts, [
    'it has loadBalancerClass "example.com/x", and this lbd serves Services with no loadBalancerClass',
    'its type is ClusterIP, not LoadBalancer',
  ]);
  const served = { loadBalancerClass: undefined, compat: ['kube-vip'] } as const;
  assert.equal(
    explain('c', sources({ services, served, leftAlone })).services[0]?.allocation,
    'it has loadBalancerClass "example.com/x", and this lbd serves Services with no loadBalancerClass or loadBalancerClass "kube-vip.io/kube-vip-class"',
  );
});

test('explain() finds an unmanaged Service by its address, and gives the command', () => {
  const theirs = service('c', { status: ['198.51.100.7'], ingressManager: 'cloud' });
  const leftAlone = [{ service: theirs, cause: 'foreign-address', hasPoolAddress: false }] as const;
  const known = sources({ services: new Map([[theirs.key, theirs]]), leftAlone });
  assert.deepEqual(explain('198.51.100.7', known).services, explain('c', known).services);
  const unowned = { ...known, ownerOf: () => undefined, membersOf: () => [] };
  assert.match(
    renderExplanation(explain('198.51.100.7', unowned), plainPaint),
    /owner +none +lbd does not manage its Service/,
  );
  const lines = renderExplanation(explain('c', known), plainPaint, 60).split('\n');
  const patch = `'{"status":{"loadBalancer":{"ingress":null}}}'`;
  assert.ok(lines.includes(`    kubectl patch service -n default c --subresource=status -p ${patch}`));
});

test('explain() accepts an address that no Service has', () => {
  const other = '192.0.2.77' as Ip;
  const known = { ownerOf: () => undefined, membersOf: () => [], whyUnavailable: () => 'a printer answers' };
  const { services, addresses } = explain(other, sources(known));
  assert.deepEqual(services, []);
  assert.deepEqual(addresses, [
    { ip: other, pool: 'p', local: undefined, owner: undefined, members: [], obstacle: 'a printer answers' },
  ]);
});

test('explain() returns no owners on a host that does not gossip', () => {
  const { gossips, addresses } = explain(X, sources({ ownerOf: undefined, membersOf: () => [] }));
  assert.deepEqual([gossips, addresses[0]?.owner, addresses[0]?.members], [false, undefined, []]);
});

test('explain() refuses an unknown name and an ambiguous one', () => {
  assert.equal(refusalOf('nope'), '404: no Service "nope" of type LoadBalancer is known here');
  const twice = [service('a'), { ...service('a'), namespace: 'x', key: 'x/a' as ServiceKey }];
  const services = new Map(twice.map((each) => [each.key, each]));
  assert.equal(refusalOf('a', { services }), '404: expected one Service, got 2: default/a, x/a');
});

test('explain() says when an address is not in the Service’s status because the write failed', () => {
  const { services, addresses } = explain('a', sources({ isUnwritten: (key) => key === KEY }));
  assert.match(services[0]?.allocation ?? '', /not written to the Service.s status yet/);
  assert.equal(addresses[0]?.isUnwritten, true);
});

test('explain() shows which Service released an address, when, and how long it stays reserved', () => {
  const services = ['shop/old' as ServiceKey];
  const [pool] = sources().pools;
  const released = (keepReleasedMs?: number) => {
    const pools =
      pool === undefined ? [] : [{ ...pool, ...(keepReleasedMs ? { rules: { keepReleasedMs } } : {}) }];
    const subject = '192.0.2.99';
    return explain(subject, sources({ pools, releaseOf: () => ({ services, agoMs: 600 }) })).addresses[0]
      ?.released;
  };
  assert.deepEqual(released(), { by: services, agoMs: 600 });
  assert.deepEqual(released(500), { by: services, agoMs: 600 });
  assert.deepEqual(released(1_000), { by: services, agoMs: 600, keptForMs: 400 });
});

test('explain() shows no reservation for an address that the quota has freed, and no release for one that is in use', () => {
  const release = { services: ['shop/old' as ServiceKey], agoMs: 600 };
  const pools = sources().pools.map((pool) => ({ ...pool, rules: { keepReleasedMs: 1_000 } }));
  const released = (change: Partial<ExplainSources>) =>
    explain('192.0.2.99', sources({ pools, ...change })).addresses.map((each) => each.released);
  assert.deepEqual(released({ releaseOf: () => release, isKept: () => false }), [
    { by: release.services, agoMs: 600 },
  ]);
  assert.deepEqual(released({ releaseOf: () => ({ ...release, isInUse: true }) }), [undefined]);
});

test('with Cilium, explain says what a move does to connections', () => {
  const members = ['edge-1', 'edge-2'].map((name) => ({ name, role: 'candidate', rank: 0, reason: '' }));
  const moved = { addressDetails: () => ({ formerHost: 'edge-2' }), membersOf: () => members as never };
  const withKubeProxy = renderExplanation(explain(X, sources(moved)), plainPaint);
  assert.match(withKubeProxy, /edge-2 +this host forwards/);
  assert.doesNotMatch(withKubeProxy, /reset/);
  const withCilium = (keepsConnections: boolean) => {
    const addressDetails = () => ({ onMove: { keepsConnections, reason: 'why' } });
    return renderExplanation(explain(X, sources({ ...moved, addressDetails, proxy: 'cilium' })), plainPaint);
  };
  assert.match(withCilium(false), /failover +resets connections +why/);
  assert.match(withCilium(true), /move +keeps TCP connections +why/);
});

test('explain() does not call the address of a host unavailable when a pool consists of it', () => {
  const pools = sources().pools.map((pool) => ({ ...pool, rules: { isOfHost: true as const } }));
  const [address] = explain(
    '192.0.2.1',
    sources({ pools, whyUnavailable: () => 'this host has it' }),
  ).addresses;
  assert.equal(address?.obstacle, undefined);
  assert.match(address?.restriction ?? '', /only the Services of pool "p" share/);
});
