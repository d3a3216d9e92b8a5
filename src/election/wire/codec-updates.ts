/**
 * Codec of gossip updates: a type byte, then the fields. A claim list names each owner once, in order of first use, and refers to it
 * by number.
 *
 *   member   0 0 0 F B M s s    s: state, M: has metadata, B: has an accuser (`by`), F: has a failure report
 *            name, incarnation, [meta], [by], [failure]
 *   claim    1 0 0 0 0 0 O 6    6: IPv6, O: has an owner
 *            address, epoch, [owner]
 */

import { assert } from '../../lib/assert.ts';
import type { ByteWriter } from '../../lib/bytes.ts';
import type { Claim, MemberFailure, MemberName, MemberState } from '../types.ts';
import {
  type FieldReader,
  ipBytes,
  isV6,
  MAX_COUNTER,
  textBytes,
  varintBytes,
  writeIp,
  writeMs,
  writeName,
  writeOptionalMs,
  writeVarint,
} from './codec-fields.ts';
import { encodeMeta, readMeta } from './codec-meta.ts';
import type { ClaimUpdate, FailureUpdate, MemberUpdate, Update } from './message.ts';

const TAG_CLAIM = 0x80;
const TAG_V6 = 0x01;
const TAG_OWNER = 0x02;
const TAG_STATE = 0x03;
const TAG_META = 0x04;
const TAG_BY = 0x08;
const TAG_FAILURE = 0x10;
const MEMBER_TAG_BITS = 0x1f;
const CLAIM_TAG_BITS = 0x83;

const STATES: readonly MemberState[] = ['alive', 'suspect', 'dead', 'left'];
const FAILURE_REASONS: readonly MemberFailure['why'][] = ['silent', 'process-gone', 'restarting', 'isolated'];
/** The size of an encoded failure report: its reason, the time since the member was seen, and the remaining VIP lifetime. */
const FAILURE_BYTES = 1 + 4 + 4;

export function writeUpdate(out: ByteWriter, update: Update): void {
  if (update.kind === 'claim') writeClaimUpdate(out, update);
  else writeMember(out, update);
}

export function readUpdate(reader: FieldReader): Update {
  const tag = reader.u8();
  return (tag & TAG_CLAIM) === 0 ? readMemberAfter(tag, reader) : readClaimAfter(tag, reader);
}

/** The exact number of bytes that `writeUpdate()` writes for this update. */
export function updateBytes(update: Update): number {
  if (update.kind === 'claim') {
    const { ip, epoch, owner } = update;
    return 1 + ipBytes(ip) + varintBytes(epoch) + (owner === undefined ? 0 : textBytes(owner));
  }
  const { name, incarnation, meta, by, failure } = update;
  return (
    1 +
    textBytes(name) +
    varintBytes(incarnation) +
    (meta === undefined ? 0 : encodeMeta(meta).length) +
    (by === undefined ? 0 : textBytes(by)) +
    (failure === undefined ? 0 : FAILURE_BYTES)
  );
}

export function writeMember(out: ByteWriter, update: MemberUpdate): void {
  const { name, incarnation, state, meta, by, failure } = update;
  let tag = STATES.indexOf(state);
  if (meta !== undefined) tag |= TAG_META;
  if (by !== undefined) tag |= TAG_BY;
  if (failure !== undefined) tag |= TAG_FAILURE;
  out.u8(tag);
  writeName(out, name);
  writeVarint(out, incarnation);
  if (meta !== undefined) out.bytes(encodeMeta(meta));
  if (by !== undefined) writeName(out, by);
  if (failure !== undefined) writeFailure(out, failure);
}

export function readMember(reader: FieldReader): MemberUpdate {
  return readMemberAfter(reader.u8(), reader);
}

function readMemberAfter(tag: number, reader: FieldReader): MemberUpdate {
  if ((tag & ~MEMBER_TAG_BITS) !== 0) reader.reject('value', `update tag ${tag}`);
  return {
    kind: 'member',
    name: reader.name('name of a member'),
    incarnation: reader.varint(MAX_COUNTER, 'incarnation'),
    state: STATES[tag & TAG_STATE] ?? 'alive',
    meta: (tag & TAG_META) === 0 ? undefined : readMeta(reader),
    by: (tag & TAG_BY) === 0 ? undefined : reader.name('name of a suspecter'),
    failure: (tag & TAG_FAILURE) === 0 ? undefined : readFailure(reader),
  };
}

export function writeFailure(out: ByteWriter, { why, silentMs, lifetimeLeftMs }: FailureUpdate): void {
  out.u8(FAILURE_REASONS.indexOf(why));
  // Round the time since the member was last seen down, so that the receiver waits longer before a failover.
  writeMs(out, silentMs, 'down');
  writeOptionalMs(out, lifetimeLeftMs);
}

export function readFailure(reader: FieldReader): FailureUpdate {
  const code = reader.u8();
  const why = FAILURE_REASONS[code];
  if (why === undefined) reader.reject('value', `kind of silence ${code}`);
  const silentMs = reader.ms('silence');
  return { why: why ?? 'silent', silentMs, lifetimeLeftMs: reader.optionalMs() };
}

function writeClaimUpdate(out: ByteWriter, { ip, epoch, owner }: ClaimUpdate): void {
  assert(epoch >= 1, `epoch ${epoch}`);
  out.u8(TAG_CLAIM | (isV6(ip) ? TAG_V6 : 0) | (owner === undefined ? 0 : TAG_OWNER));
  writeIp(out, ip);
  writeVarint(out, epoch);
  if (owner !== undefined) writeName(out, owner);
}

function readClaimAfter(tag: number, reader: FieldReader): ClaimUpdate {
  if ((tag & ~CLAIM_TAG_BITS) !== 0) reader.reject('value', `update tag ${tag}`);
  const ip = reader.ip((tag & TAG_V6) !== 0);
  const epoch = readEpoch(reader);
  const owner = (tag & TAG_OWNER) === 0 ? undefined : reader.name('name of an owner');
  return { kind: 'claim', ip, owner, epoch };
}

function readEpoch(reader: FieldReader): number {
  const epoch = reader.varint(MAX_COUNTER, 'epoch');
  if (epoch === 0) reader.reject('value', 'epoch 0');
  return epoch;
}

export function writeClaims(out: ByteWriter, claims: readonly Claim[]): void {
  const owners = ownersOf(claims);
  writeVarint(out, owners.size);
  for (const owner of owners.keys()) writeName(out, owner);
  writeVarint(out, claims.length);
  for (const { ip, epoch, owner } of claims) {
    assert(epoch >= 1, `epoch ${epoch}`);
    const number = owner === undefined ? 0 : (owners.get(owner) ?? 0);
    writeVarint(out, number * 2 + (isV6(ip) ? 1 : 0));
    writeIp(out, ip);
    writeVarint(out, epoch);
  }
}

export function readClaims(reader: FieldReader, max: number): readonly Claim[] {
  const owners: MemberName[] = [];
  const ownerCount = reader.varint(max, 'number of owners');
  for (let index = 0; index < ownerCount && reader.malformed === undefined; index++) {
    owners.push(reader.name('name of an owner'));
  }
  if (new Set(owners).size !== owners.length) reader.reject('value', 'an owner is named twice');
  const claims: Claim[] = [];
  const count = reader.varint(max, 'number of claims');
  let highestOwner = 0;
  for (let index = 0; index < count && reader.malformed === undefined; index++) {
    const code = reader.varint((owners.length + 1) * 2, 'number of an owner');
    const number = Math.floor(code / 2);
    if (number > Math.min(highestOwner + 1, owners.length))
      reader.reject('value', `owner ${number} out of order`);
    highestOwner = Math.max(highestOwner, number);
    const ip = reader.ip(code % 2 === 1);
    claims.push({ ip, owner: owners[number - 1], epoch: readEpoch(reader) });
  }
  if (highestOwner !== owners.length) reader.reject('value', 'an owner that owns nothing');
  return claims;
}

function ownersOf(claims: readonly Claim[]): ReadonlyMap<MemberName, number> {
  const owners = new Map<MemberName, number>();
  for (const { owner } of claims) {
    if (owner !== undefined && !owners.has(owner)) owners.set(owner, owners.size + 1);
  }
  return owners;
}

export function readBoolean(reader: FieldReader, fieldName: string): boolean {
  const value = reader.u8();
  if (value > 1) reader.reject('value', `${fieldName} ${value}, expected 0 or 1`);
  return value === 1;
}
