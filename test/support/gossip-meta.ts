import type { MemberMeta } from '../../src/election/types.ts';
import { CAPABILITY } from '../../src/election/wire/capability.ts';
import { FieldReader } from '../../src/election/wire/codec-fields.ts';
import { encodeMeta, readMeta } from '../../src/election/wire/codec-meta.ts';
import { fitMeta } from '../../src/election/wire/fit-meta.ts';
import { encodeFrame } from '../../src/election/wire/meta-frame.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { type Facts, factsOf, NO_FACTS, type OwnFacts } from '../../src/placement/facts/facts.ts';

/** A member's metadata with plain defaults. */
export function metaWith(fields: Partial<MemberMeta> = {}): MemberMeta {
  return {
    endpoint: { ip: '192.0.2.1' as Ip, port: 7947 },
    node: 'node-1',
    version: '0.4.0',
    capability: CAPABILITY,
    segments: [],
    drained: false,
    weight: 100,
    configDigest: '0123456789abcdef',
    lifetimeMs: 30_000,
    facts: NO_FACTS,
    ...fields,
  };
}

/** Decodes metadata. Throws if it is malformed. */
export function decodeMeta(bytes: Uint8Array): MemberMeta {
  const reader = new FieldReader(bytes);
  const meta = readMeta(reader);
  if (reader.malformed !== undefined) throw new Error(`${reader.malformed.code}: ${reader.malformed.detail}`);
  return meta;
}

/** The metadata as a member without extension fields sends it. */
export function withoutExtensions(fixed: MemberMeta): MemberMeta {
  return decodeMeta(encodeFrame({ fixed, extensions: new Map() }) ?? new Uint8Array());
}

/** What other hosts learn when a host gossips these facts, with the limits of the wire applied. */
export function gossiped(own: OwnFacts): Facts {
  return decodeMeta(encodeMeta(fitMeta(metaWith({ facts: factsOf(own) })))).facts;
}
