import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  allocatedMessage,
  formatSharingRecord,
  MAX_PORT_LIST_LENGTH,
  recordedPorts,
  sharingRecordIn,
} from '../../../src/ipam/sharing-record.ts';
import type { ServicePort } from '../../../src/kube/types.ts';
import { anyCharacter, fc } from '../fast-check.ts';
import { ip } from './fixtures.ts';
import { tcp } from './tenant-cluster.ts';

const VIP = ip('192.0.2.1');

function grant(ports: readonly ServicePort[], sharingKey?: string, isOfHost = true) {
  return formatSharingRecord({ service: { ports }, sharingKey, sharedWithoutKey: [] }, [VIP], isOfHost);
}

test('formatSharingRecord() lists ports in ranges and the sharing key, and nothing for a VIP that cannot be shared', () => {
  const ports = [...tcp(8_001, 443, 8_000, 80, 8_002), { protocol: 'UDP', port: 53 }];
  assert.equal(grant(ports, 'a b]'), 'ports TCP/80,443,8000-8002 UDP/53; sharing key a%20b%5D');
  assert.equal(grant(ports, undefined, false), undefined);
});

test("a grant can be parsed back from its message, with exactly the Service's ports", async () => {
  const port = fc.record({
    protocol: fc.constantFrom('TCP', 'UDP', 'SCTP'),
    port: fc.integer({ min: 1, max: 12 }),
  });
  await fc.assert(
    fc.property(fc.array(port), fc.string({ unit: anyCharacter }), port, (ports, key, asked) => {
      const written = grant(ports, key);
      const message = `${allocatedMessage([VIP], written)}; a reason [ports TCP/1-65535]`;
      assert.equal(sharingRecordIn({ status: 'True', reason: 'Allocated', message }), written);
      const has = ports.some((each) => each.port === asked.port && each.protocol === asked.protocol);
      assert.equal(recordedPorts(written)(asked), has);
    }),
  );
});

test('text that a Service injects into the reason is not parsed as a grant', () => {
  const message = `${allocatedMessage([VIP], undefined)}; lbd.io/pool names "x [ports TCP/443]"`;
  assert.equal(sharingRecordIn({ status: 'True', reason: 'UnknownPool', message }), undefined);
});

test('ports beyond the limit of a grant are unknown', () => {
  const written = grant(tcp(...Array.from({ length: 1_000 }, (_, index) => 2 * index + 1)));
  assert(written !== undefined && written.length < MAX_PORT_LIST_LENGTH + 32);
  assert.deepEqual(tcp(1, 1_999).map(recordedPorts(written)), [true, undefined]);
});
