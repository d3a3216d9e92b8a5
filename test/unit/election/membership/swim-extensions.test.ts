import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberMeta } from '../../../../src/election/types.ts';
import { decodeMessage, encodeMessage } from '../../../../src/election/wire/codec.ts';
import { FieldReader } from '../../../../src/election/wire/codec-fields.ts';
import { encodeMeta } from '../../../../src/election/wire/codec-meta.ts';
import { MAX_META_BYTES, type Message } from '../../../../src/election/wire/message.ts';
import { encodeFrame, type Fields, readFrame } from '../../../../src/election/wire/meta-frame.ts';
import { decodeMeta, withoutExtensions } from '../../../support/gossip-meta.ts';
import { type Host, SwimNetwork } from '../swim-network.ts';

/** A host of a later version has extension fields in its metadata. Every message passes through the codec. */

const FIELDS: Fields = new Map([
  [7, Uint8Array.of(1, 2, 3)],
  [200, Uint8Array.of()],
]);

function unknownFieldsOf(meta: MemberMeta | undefined): Fields | undefined {
  const { extensions } = readFrame(new FieldReader(encodeMeta(meta ?? assert.fail())));
  return extensions.has(7) ? extensions : undefined;
}

function throughCodec(message: Message): Message {
  const decoded = decodeMessage(encodeMessage(message));
  assert.ok(decoded.ok);
  return decoded.value;
}

/** Three hosts that know each other. The network carries no state exchanges, because it does not encode them. */
function cluster() {
  const network = new SwimNetwork(1);
  network.wire = throughCodec;
  network.tcpPasses = () => false;
  const [later, second, third] = network.joined(3);
  assert.ok(later !== undefined && second !== undefined && third !== undefined);
  network.run(2_000);
  const publish = (extensions: Fields) => {
    const bytes = encodeFrame({ fixed: later.swim.self.meta, extensions }) ?? assert.fail();
    network.act(later, () => later.swim.setMeta(decodeMeta(bytes), network.now));
  };
  const fieldsAt = (host: Host) => unknownFieldsOf(host.swim.member(later.name)?.meta);
  const sendState = (from: Host, to: Host) => {
    const members = from.swim.state(network.now);
    const state = throughCodec({ kind: 'state', from: from.name, wantsReply: false, members, claims: [] });
    assert.ok(state.kind === 'state');
    network.act(to, () => to.swim.merge(state.members, network.now, from.name));
  };
  return { network, later, second, third, publish, fieldsAt, sendState };
}

test('a third host learns extension fields and their changes from the gossip of a second one', () => {
  const { network, later, second, third, publish, fieldsAt } = cluster();
  network.passes = (from, to) => from === second || to === second;
  const room = MAX_META_BYTES - encodeMeta(withoutExtensions(later.swim.self.meta)).length - 4;
  for (const fields of [
    FIELDS,
    new Map(FIELDS).set(7, Uint8Array.of(1, 2, 4)),
    new Map([[7, new Uint8Array(room)]]),
  ]) {
    publish(fields);
    network.run(1_000);
    assert.deepEqual(fieldsAt(third), fields);
  }
  for (const host of [second, third]) assert.equal(unknownFieldsOf(host.swim.self.meta), undefined);
});

test('a third host learns extension fields from the state of a second one', () => {
  const { later, second, third, publish, fieldsAt, sendState, network } = cluster();
  network.passes = () => false;
  publish(FIELDS);
  sendState(later, second);
  assert.equal(fieldsAt(third), undefined);
  sendState(second, third);
  assert.deepEqual(fieldsAt(third), FIELDS);
});

for (const [rumour, downMs] of [
  ['alive', 0],
  ['dead', 30_000],
] as const)
  test(`a downgraded host refutes its record as ${rumour} without the extension fields in it`, () => {
    const { network, later, second, third, publish, fieldsAt, sendState } = cluster();
    publish(FIELDS);
    network.run(2_000);
    later.up = false;
    if (downMs > 0) network.run(downMs);
    assert.equal(second.swim.member(later.name)?.state, rumour);
    assert.deepEqual(fieldsAt(second), FIELDS);
    // With the same incarnation, only the fields distinguish the old metadata from the new.
    const { incarnation } = later.swim;
    network.restart(later, incarnation);
    sendState(second, later);
    network.run(2_000);
    assert.ok(later.swim.incarnation > incarnation && network.converged());
    for (const host of [later, second, third]) assert.equal(fieldsAt(host), undefined);
  });
