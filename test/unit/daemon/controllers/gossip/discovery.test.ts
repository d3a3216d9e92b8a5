import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import { contactsOf } from '../../../../../src/daemon/controllers/gossip/discovery.ts';
import type { NodeName } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';

const NODES = [1, 2, 3].map((number) => ({
  name: `h${number}` as NodeName,
  internalIps: [`10.0.${number}.1` as Ip],
}));

/** The IPs of the seeds, and those of the candidates. */
function contacts(lines: string, allocator?: string, own: readonly string[] = []): readonly string[] {
  const parsed = parseConfig(`[gossip]\n${lines}\n[[pool]]\naddresses = ["192.0.2.0/28"]`, 'f', {
    hostName: 'h1',
  });
  assert.ok(parsed.ok && parsed.value.config.gossip);
  const config = parsed.value.config.gossip;
  const configured = config.seeds.map(({ host, port }) => ({ ip: host as Ip, port }));
  const { endpoints, candidates } = contactsOf({
    config,
    configured,
    nodes: NODES,
    allocator,
    ownIps: new Set(own),
  });
  return [endpoints, candidates].map((seeds) => seeds.map(({ ip }) => ip).join(' '));
}

test('an empty [gossip] contacts every Node, and discover = "none" only the seeds', () => {
  assert.deepEqual(contacts(''), ['', '10.0.1.1 10.0.2.1 10.0.3.1']);
  assert.deepEqual(contacts('discover = "none"\nseeds = ["10.0.2.1"]', 'h3'), ['10.0.2.1', '']);
});

test("the allocator's Node is a seed, and no seed is also a candidate", () => {
  assert.deepEqual(contacts('seeds = ["10.0.2.1"]', 'h3'), ['10.0.2.1 10.0.3.1', '10.0.1.1']);
});

test('Nodes outside of allow are not contacted', () => {
  assert.deepEqual(contacts('allow = ["10.0.0.0/23"]', 'h3'), ['', '10.0.1.1']);
});

test('a host does not contact its own IPs, except on another port', () => {
  const own = ['10.0.1.1', 'fd00::1'];
  assert.deepEqual(contacts('seeds = ["fd00::1", "fd00::2"]', 'h1', own), ['fd00::2', '10.0.2.1 10.0.3.1']);
  assert.deepEqual(contacts('discover = "none"\nseeds = ["fd00::1", "10.0.1.1:9"]', 'h1', own), [
    '10.0.1.1',
    '',
  ]);
});
