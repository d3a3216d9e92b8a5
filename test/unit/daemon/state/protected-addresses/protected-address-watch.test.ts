import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterObjects } from '../../../../../src/daemon/state/protected-addresses/cluster-addresses.ts';
import type { ProtectedHost } from '../../../../../src/daemon/state/protected-addresses/configured-hosts.ts';
import { ProtectedAddressWatch } from '../../../../../src/daemon/state/protected-addresses/protected-address-watch.ts';
import type { ProtectedAddress } from '../../../../../src/ipam/types.ts';
import { hostPrefixOf, type Ip } from '../../../../../src/lib/ip.ts';
import { ip, pool } from '../../../ipam/fixtures.ts';

const FILE_HOST: ProtectedHost = { host: '192.0.2.2', why: 'a name server' };

const CLUSTER: ClusterObjects = {
  services: [],
  served: { loadBalancerClass: undefined },
  clusterIps: [],
  nodes: new Map(),
  endpointSlices: new Map(),
};

const NOBODY: readonly ProtectedAddress[] = [];

type Answers = Record<string, readonly string[] | undefined>;

function serviceWith(
  answers: Answers,
  memberAddresses: () => readonly ProtectedAddress[] | undefined = () => NOBODY,
) {
  const seeds = [{ host: 'seed.example' }];
  const asked: string[] = [];
  const dhcpServers: Ip[] = [];
  const clusterIps = { isAnswered: true };
  let changes = 0;
  const needs = new ProtectedAddressWatch({
    config: () => ({ bgp: undefined, gossip: { seeds, reference: undefined } }),
    contact: () => ({ server: 'https://192.0.2.1:6443', proxyUrl: undefined, address: undefined }),
    routers: () => ({ gateways: [], others: [] }),
    dhcpServers: () => dhcpServers,
    cluster: () => CLUSTER,
    clusterIpsAnswered: () => clusterIps.isAnswered,
    memberAddresses,
    onChange: () => {
      changes += 1;
    },
    resolve: async (name) => {
      asked.push(name);
      const found = answers[name];
      if (found === undefined) throw new Error('no answer');
      return found;
    },
    readFiles: async () => [FILE_HOST],
  });
  return { needs, seeds, dhcpServers, clusterIps, asked, changes: () => changes };
}

const addresses = (needs: ProtectedAddressWatch) => needs.list().all.map(({ prefix }) => prefix.network);

test('the list has configured IPs immediately, and DNS names and system files after refresh()', async () => {
  const { needs, changes } = serviceWith({ 'seed.example': ['192.0.2.3'] });
  assert.deepEqual(addresses(needs), ['192.0.2.1']);
  await needs.refresh();
  assert.deepEqual(addresses(needs), ['192.0.2.1', '192.0.2.3', '192.0.2.2']);
  assert.equal(changes(), 1);
  assert.equal(needs.list(), needs.list(), 'the same object while nothing changes');
  await needs.refresh();
  assert.equal(changes(), 1);
});

test('no free address is usable before the API server has answered about the ranges of clusterIPs', async (t) => {
  const { needs, clusterIps } = serviceWith({ 'seed.example': [] });
  needs.start();
  t.after(() => needs.close());
  await needs.refresh();
  await new Promise(setImmediate);
  assert.equal(needs.isComplete(), true);
  clusterIps.isAnswered = false;
  assert.equal(needs.isComplete(), false);
});

test('the list has the DHCP servers of the leases that this host keeps now', () => {
  const { needs, dhcpServers } = serviceWith({ 'seed.example': [] });
  const before = needs.list();
  dhcpServers.push(ip('192.0.2.7'));
  assert.equal(needs.list().of(ip('192.0.2.7'))?.why, 'the DHCP server that leased a VIP');
  dhcpServers.pop();
  assert.deepEqual(needs.list().all, before.all);
});

test('a name that no longer resolves keeps its addresses, and a new name is looked up immediately', async () => {
  const answers: Answers = { 'seed.example': ['192.0.2.3'], 'new.example': ['192.0.2.4'] };
  const { needs, seeds } = serviceWith(answers);
  await needs.refresh();
  answers['seed.example'] = undefined;
  await needs.refresh();
  assert(addresses(needs).includes(ip('192.0.2.3')));
  seeds[0] = { host: 'new.example' };
  needs.list();
  await needs.refresh();
  assert.deepEqual(addresses(needs), ['192.0.2.1', '192.0.2.4', '192.0.2.2']);
});

test('the watch compares the addresses after recheck(), and not while nothing happens', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const memberAddresses = t.mock.fn(() => NOBODY);
  const { needs, dhcpServers, changes } = serviceWith({ 'seed.example': ['192.0.2.3'] }, memberAddresses);
  needs.start();
  t.after(() => needs.close());
  await needs.refresh();
  await new Promise(setImmediate);
  t.mock.timers.tick(1_010);
  const [calls, before] = [memberAddresses.mock.callCount(), changes()];
  t.mock.timers.tick(1_010);
  assert.equal(memberAddresses.mock.callCount(), calls);
  dhcpServers.push(ip('192.0.2.7'));
  needs.recheck();
  t.mock.timers.tick(1_010);
  assert.equal(changes(), before + 1);
});

test('in the first ten minutes, an unresolved name is retried every second', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const answers: Answers = { 'seed.example': undefined };
  const { needs, seeds, asked } = serviceWith(answers);
  needs.start();
  t.after(() => needs.close());
  await needs.refresh();
  const seconds = async (count: number) => {
    for (let second = 0; second < count; second++) {
      t.mock.timers.tick(1_010);
      await new Promise(setImmediate);
    }
  };
  await seconds(3);
  assert.equal(asked.length, 4);
  answers['seed.example'] = ['192.0.2.3'];
  await seconds(1);
  assert(addresses(needs).includes(ip('192.0.2.3')));
  const askedIn = async (count: number) => {
    const before = asked.length;
    await seconds(count);
    return asked.length - before;
  };
  assert.equal(await askedIn(60), 1);
  seeds[0] = { host: 'typo.example' };
  needs.list();
  assert.ok((await askedIn(120)) > 100);
  await seconds(600);
  assert.equal(await askedIn(60), 1);
});

test('free addresses are not usable until the first lookups have completed', async () => {
  const { needs, changes } = serviceWith({ 'seed.example': undefined });
  assert.equal(needs.isComplete(), false);
  needs.start();
  try {
    await needs.refresh();
    await new Promise(setImmediate);
    assert.equal(needs.isComplete(), true);
    assert(changes() > 0);
  } finally {
    needs.close();
  }
});

test('the list includes the protected addresses of other hosts, and free addresses wait until those are known', async () => {
  let others: readonly ProtectedAddress[] | undefined;
  const { needs, changes } = serviceWith({ 'seed.example': ['192.0.2.3'] }, () => others);
  needs.start();
  try {
    await needs.refresh();
    await new Promise(setImmediate);
    assert.equal(needs.isComplete(), false);
    const before = changes();
    others = [{ prefix: hostPrefixOf(ip('192.0.2.9')), why: 'an address that the host h2 needs' }];
    await needs.refresh();
    assert.equal(changes(), before + 1);
    assert.equal(needs.isComplete(), true);
    assert(addresses(needs).includes(ip('192.0.2.9')));
  } finally {
    needs.close();
  }
});

test('toGossip() lists the protected addresses inside pools, then the servers from the system files', async () => {
  const others = [{ prefix: hostPrefixOf(ip('192.0.2.4')), why: 'an address that the host h2 needs' }];
  const { needs } = serviceWith({ 'seed.example': ['192.0.2.3'] }, () => others);
  await needs.refresh();
  const pools = [pool('a', ['192.0.2.2-192.0.2.9']), pool('b', ['198.51.100.0/24'])];
  assert.deepEqual(needs.toGossip(pools), ['192.0.2.2', '192.0.2.3']);
  assert.deepEqual(needs.toGossip([pool('a', ['192.0.2.3/32'])]), ['192.0.2.3', '192.0.2.2']);
  assert.deepEqual(needs.toGossip([]), ['192.0.2.2']);
});
