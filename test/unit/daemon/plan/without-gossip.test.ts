import assert from 'node:assert/strict';
import { test } from 'node:test';
import { staticAddresses } from '../../../../src/daemon/plan/static-addresses.ts';
import { splitWithoutGossip } from '../../../../src/daemon/plan/without-gossip.ts';
import type { WantedVip } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import { EligibleHosts } from '../../../../src/placement/routed/eligible-hosts.ts';

const IP = '10.0.0.9' as Ip;
const DESIRED = [{ ip: IP, services: ['default/web'] }];

/** What h1 decides, whose Node is n1 and excluded from load balancing. */
function splitOn(name: string, wanted: readonly WantedVip[], unready: ReadonlyMap<Ip, string> = new Map()) {
  const self = {
    name,
    node: 'n1',
    isUsable: true,
    isDrained: false,
    isBooting: false,
    facts: factsOf({ unreadyVips: [...unready.keys()] }),
  };
  const rules = nodeRulesOf({ isExcluded: ['n1'] });
  const hosts = new EligibleHosts({ self, others: undefined, rules });
  return splitWithoutGossip(DESIRED, {
    hosts,
    wanted: new Map(wanted.map((each) => [each.ip, each])),
    unready,
  });
}

function split(nodes: readonly string[] | undefined, unready?: ReadonlyMap<Ip, string>): string {
  const wanted: WantedVip = { ip: IP, nodes: nodes === undefined ? undefined : new Set(nodes) };
  const { local, unserved } = splitOn('h1', [wanted], unready);
  assert.equal(local.length + unserved.length, 1);
  const [away] = unserved;
  return away === undefined ? 'here' : `${away.state} ${away.kind}: ${away.reason}`;
}

test('splitWithoutGossip() keeps a VIP that any node may serve or that has an endpoint here', () => {
  assert.equal(split(undefined), 'here');
  assert.equal(split(['n1', 'n2']), 'here');
});

test('splitWithoutGossip() says why a VIP is not announced when its endpoints are on other nodes or missing', () => {
  const policy = 'its externalTrafficPolicy is Local, and';
  assert.equal(split([]), `unserved local: ${policy} no node has a usable endpoint`);
  assert.equal(split(['n2']), `unserved local: ${policy} it has endpoints only on other nodes: n2`);
});

test('splitWithoutGossip() keeps a VIP whose nodes are unknown', () => {
  assert.deepEqual(splitOn('h1', []), { local: DESIRED, unserved: [] });
});

test('splitWithoutGossip() keeps a VIP although kube-proxy on this host is not ready for it', () => {
  const unready = new Map([[IP, 'kube-proxy is not ready']]);
  assert.equal(split(['n1'], unready), 'here');
  assert.match(split(['n2'], unready), /it has endpoints only on other nodes: n2/);
});

test('splitWithoutGossip() leaves a VIP of [[address]] to the hosts that its table names', () => {
  const [table] = staticAddresses([{ name: 'api', ips: [IP], hosts: ['cp-*'], timeoutMs: 5_000 }]).values();
  const on = (name: string) => splitOn(name, [{ ip: IP, nodes: undefined, rule: table?.rule }]);
  assert.equal(on('cp-1').local.length, 1);
  const [unserved] = on('worker-1').unserved;
  assert.equal(unserved?.reason, 'this host: it is not in the "hosts" list of this [[address]]');
});
