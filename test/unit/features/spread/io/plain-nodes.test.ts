import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlainNodes } from '../../../../../src/features/spread/io/plain-nodes.ts';
import { EMPTY_HOST } from '../../../../../src/iface/host/nic-selection.ts';
import { UNKNOWN } from '../../../../../src/iface/probing/path-check.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';
import { TIMEOUT_MS } from '../../../../support/wait.ts';
import { macOf, metaOf, SUBNET } from '../../../election/ownership-cluster.ts';
import { service } from '../../../ipam/fixtures.ts';

const [SELF, NODE] = [0, 1].map((index) => metaOf(index).endpoint.ip) as [Ip, Ip];
const NIC = { ifIndex: 2 as IfIndex, name: 'eth0', mac: macOf(0), up: true, subnets: [SUBNET] };
const HOST = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set<IfIndex>() },
  ownAddresses: new Map([[SELF, NIC.name]]),
};
const YES = { ...UNKNOWN, answer: 'yes', mac: macOf(1) } as const;
const NO = { answer: 'no', silentMs: 60, unansweredMs: 60 } as const;

test('a node whose port stops responding is probed at once, and gets no traffic until it replies', {
  timeout: TIMEOUT_MS,
}, async () => {
  const there = new Set([NODE]);
  const connected = Promise.withResolvers<void>();
  let isUrgent = false;
  let changed = Promise.withResolvers<void>();
  const nodes = new PlainNodes({
    host: () => HOST,
    listNodes: () => [{ name: 'n1', ips: [NODE], isExcluded: false, isLastResort: false }],
    reachability: {
      watch: (_, [target]) => {
        isUrgent ||= target?.isUrgent === true;
      },
      of: () => (isUrgent && !there.has(NODE) ? NO : YES),
    },
    services: () => new Map(),
    connect: async (ip) => {
      connected.resolve();
      return there.has(ip) ? 'accepted' : undefined;
    },
    onChange: () => changed.resolve(),
    now: bootTimeMs,
  });
  const answers = () => nodes.inSubnet(SUBNET).some(({ mac }) => mac !== undefined);
  /** Resolves when the node answers, or does not. */
  const until = async (wanted: boolean) => {
    while (answers() !== wanted) {
      await changed.promise;
      changed = Promise.withResolvers();
    }
  };
  try {
    nodes.update(true);
    await until(true);
    await connected.promise;
    there.delete(NODE);
    await until(false);
    assert.deepEqual(nodes.unreachableIps, [NODE]);
    there.add(NODE);
    await until(true);
    assert.deepEqual(nodes.unreachableIps, []);
  } finally {
    nodes.close();
  }
});

test('nodes are not polled at the health check port of a Service that kube-proxy ignores', {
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
    listNodes: () => [{ name: 'n1', ips: [NODE], isExcluded: false, isLastResort: false }],
    reachability: { watch: () => {}, of: () => YES },
    services: () => new Map(services.map((each) => [each.key, each])),
    connect: async (_, port) => void asked.resolve(port),
    onChange: () => {},
    now: bootTimeMs,
  });
  nodes.update(true);
  const port = await asked.promise;
  nodes.close();
  assert.equal(port, 30_003);
});
