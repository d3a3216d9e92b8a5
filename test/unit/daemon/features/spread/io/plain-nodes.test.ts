import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlainNodes } from '../../../../../../src/daemon/features/spread/io/plain-nodes.ts';
import { EMPTY_HOST } from '../../../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../../../src/iface/types.ts';
import type { Ip } from '../../../../../../src/lib/ip.ts';
import { bootTimeMs } from '../../../../../../src/sys/clock.ts';
import { TIMEOUT_MS } from '../../../../../support/wait.ts';
import { macOf, metaOf, SUBNET } from '../../../../election/ownership-cluster.ts';
import { service } from '../../../../ipam/fixtures.ts';

const [SELF, NODE, WITH_LBD] = [0, 1, 2].map((index) => metaOf(index).endpoint.ip) as [Ip, Ip, Ip];
const NIC = { ifIndex: 2 as IfIndex, name: 'eth0', mac: macOf(0), up: true, subnets: [SUBNET] };
const HOST = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set<IfIndex>() },
  ownAddresses: new Map([[SELF, NIC.name]]),
};
/** Where an ARP frame has the address that it asks for. */
const TARGET_AT = 38;

test('the only node without lbd is out when it dies, because a node with lbd still answers', {
  timeout: TIMEOUT_MS,
}, async () => {
  const there = new Set([NODE, WITH_LBD]);
  let changed = Promise.withResolvers<void>();
  const nodes = new PlainNodes({
    host: () => HOST,
    known: () => [{ name: 'n1', ips: [NODE], isExcluded: false, isLast: false }],
    send: (_, frame) => {
      const ip = frame.subarray(TARGET_AT, TARGET_AT + 4).join('.') as Ip;
      if (there.has(ip)) nodes.heard({ ip, mac: macOf(1), kind: 'has' });
    },
    services: () => new Map(),
    connect: async (ip) => (there.has(ip) ? 'accepted' : undefined),
    onChange: () => changed.resolve(),
    now: bootTimeMs,
  });
  const answers = () => nodes.in(SUBNET).some(({ mac }) => mac !== undefined);
  /** Resolves when the node answers, or does not. */
  const until = async (wanted: boolean) => {
    while (answers() !== wanted) {
      await changed.promise;
      changed = Promise.withResolvers();
    }
  };
  try {
    nodes.update(true, [WITH_LBD]);
    await until(true);
    there.delete(NODE);
    await until(false);
    assert.deepEqual(nodes.silent, [NODE]);
    there.add(NODE);
    await until(true);
    assert.deepEqual(nodes.silent, []);
  } finally {
    nodes.close();
  }
});

test('nodes are not asked at the health check port of a Service that kube-proxy ignores', {
  timeout: TIMEOUT_MS,
}, async () => {
  const services = [
    service('proxy', {
      healthCheckNodePort: 30_001,
      labels: { 'service.kubernetes.io/service-proxy-name': 'x' },
    }),
    service('headless', { healthCheckNodePort: 30_002, labels: { 'service.kubernetes.io/headless': '' } }),
    service('web', { healthCheckNodePort: 30_003 }),
  ];
  const asked = Promise.withResolvers<number>();
  const nodes = new PlainNodes({
    host: () => HOST,
    known: () => [{ name: 'n1', ips: [NODE], isExcluded: false, isLast: false }],
    send: () => nodes.heard({ ip: NODE, mac: macOf(1), kind: 'has' }),
    services: () => new Map(services.map((each) => [each.key, each])),
    connect: async (_, port) => void asked.resolve(port),
    onChange: () => {},
    now: bootTimeMs,
  });
  nodes.update(true, []);
  const port = await asked.promise;
  nodes.close();
  assert.equal(port, 30_003);
});
