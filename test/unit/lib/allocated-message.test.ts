import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_MESSAGE_LENGTH } from '../../../src/kube/objects.ts';
import type { ServicePort } from '../../../src/kube/types.ts';
import {
  allocatedMessage,
  arrivalIn,
  awaitsKeyRename,
  formatSharingRecord,
  hasWarning,
  isRecordedVip,
  KEY_CHANGED,
  keylessVipsIn,
  MAX_PORT_LIST_LENGTH,
  recordedArrival,
  recordedPorts,
  sharingRecordIn,
  sharingTermsFor,
  sharingTermsIn,
  sourceRecordIn,
  sourceText,
  withSource,
} from '../../../src/lib/allocated-message.ts';
import { familyOf } from '../../../src/lib/ip.ts';
import { anyCharacter, fc, runs } from '../fast-check.ts';
import { ip } from '../ipam/fixtures.ts';
import { tcp } from '../ipam/tenant-cluster.ts';
import {
  anyRecords,
  messageOf,
  type Records,
  releasedForms,
  sharerOf,
  sharingOf,
} from './allocated-records.ts';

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
      assert.equal(sharingRecordIn(conditionWith(message)), written);
      const has = ports.some((each) => each.port === asked.port && each.protocol === asked.protocol);
      assert.equal(recordedPorts(written)(asked), has);
    }),
  );
});

test('text that a Service injects into the reason is not parsed as a grant', () => {
  const message = `${allocatedMessage([VIP], undefined)}; lbd.io/pool names "x [ports TCP/443]"`;
  assert.equal(sharingRecordIn(conditionWith(message)), undefined);
});

test('ports beyond the limit of a grant are unknown', () => {
  const written = grant(tcp(...Array.from({ length: 1_000 }, (_, index) => 2 * index + 1)));
  assert(written !== undefined && written.length < MAX_PORT_LIST_LENGTH + 32);
  assert.deepEqual(tcp(1, 1_999).map(recordedPorts(written)), [true, undefined]);
});

function conditionWith(message: string) {
  return { status: 'True', message };
}

function assertReadsBack(records: Records, message: string): void {
  const { vips, ports, source, remark, arrivals } = records;
  const allocated = conditionWith(message);
  const sharing = sharingRecordIn(allocated);
  assert.ok(
    vips.every((vip) => isRecordedVip(allocated, vip)) && !isRecordedVip(allocated, ip('192.0.2.99')),
  );
  assert.equal(sharing, sharingOf(records));
  assert.equal(sharingTermsIn(sharing), sharingTermsFor(sharerOf(records), vips));
  assert.deepEqual(keylessVipsIn(sharing), records.keyless);
  if (sharing !== undefined && !records.isHostVip)
    for (const family of vips.map(familyOf)) {
      assert.deepEqual(recordedArrival(allocated, family), { ...arrivals[family] });
      assert.deepEqual(arrivalIn(sharing, family), { ...arrivals[family] });
    }
  assert.ok(!ports.map(recordedPorts(sharing)).includes(false));
  assert.notEqual(recordedPorts(sharing)({ protocol: 'TCP', port: 65_535 }), true);
  assert.equal(sourceText(sourceRecordIn(allocated)), sourceText(currentRanges(source)));
  assert.equal(hasWarning(allocated), remark !== undefined);
  assert.equal(awaitsKeyRename(allocated), remark?.startsWith(KEY_CHANGED) === true);
}

/** The ranges that fit, without the remark for people. */
function currentRanges(source: Records['source']): Records['source'] {
  const spans = source.spans.map(({ pool, first, last }) => ({ pool, first, last }));
  const entries = sourceText(source).split(', ');
  return { ...source, spans: spans.filter((span) => entries.includes(sourceText({ spans: [span] }))) };
}

test('a message within the limit reads back as it was written, whatever the key and the remark say', async () => {
  await fc.assert(
    fc.property(anyRecords, (records) => {
      const message = messageOf(records);
      fc.pre(message.length < MAX_MESSAGE_LENGTH);
      assertReadsBack(records, message);
    }),
    { numRuns: runs(5_000) },
  );
});

test('a message that is cut at the limit loses records, and invents none', async () => {
  let cutCount = 0;
  await fc.assert(
    fc.property(anyRecords, (records) => {
      const message = messageOf(records);
      const allocated = conditionWith(message);
      if (message.length === MAX_MESSAGE_LENGTH) cutCount++;
      assert.ok(message.length <= MAX_MESSAGE_LENGTH && message.isWellFormed());
      assert.ok(records.vips.every((vip) => isRecordedVip(allocated, vip)));
      assert.equal(
        sharingRecordIn(allocated),
        message.includes(`[${sharingOf(records)}]`) ? sharingOf(records) : undefined,
      );
      const written = sourceText(records.source);
      const read = sourceText(sourceRecordIn(allocated));
      const whole = sourceText(currentRanges(records.source));
      if (message.includes(`source: ${written}.`)) assert.equal(read, whole);
      else assert.ok(read === '' || `${whole}, `.startsWith(`${read}, `), read);
      if (records.remark === undefined && message.includes('; source: ')) assert.ok(!hasWarning(allocated));
      if (!records.remark?.startsWith(KEY_CHANGED)) assert.ok(!awaitsKeyRename(allocated));
    }),
    { numRuns: runs(5_000) },
  );
  assert.ok(cutCount > 50, `${cutCount}`);
});

test('a source keeps exactly its whole entries, wherever it is cut', () => {
  const entries = [
    'pool a.b 192.0.2.1-192.0.2.19',
    'pool c 2001:db8::1-2001:db8::ff',
    'lease of 192.0.2.1 by 192.0.2.254 for 3600 s',
  ];
  const head = allocatedMessage([VIP], undefined);
  const full = withSource(head, entries.join(', '), MAX_MESSAGE_LENGTH);
  for (let length = head.length; length < full.length; length++) {
    const message = withSource(head, entries.join(', '), length);
    const whole = entries.filter((entry) => message.includes(`${entry}, `));
    assert.equal(sourceText(sourceRecordIn(conditionWith(message))), whole.join(', '), message);
  }
});

test('a remark is not cut inside a character', () => {
  const { records } = releasedForms()[0] ?? assert.fail();
  for (const start of ['', 'x'])
    assert.ok(
      messageOf({ ...records, source: { spans: [] }, remark: start + '🦊'.repeat(600) }).isWellFormed(),
    );
});

test('the forms of 0.8.0 are written byte for byte, and read back', () => {
  for (const { records, message } of releasedForms()) {
    assert.equal(messageOf(records), message);
    if (message.length < MAX_MESSAGE_LENGTH) assertReadsBack(records, message);
  }
});
