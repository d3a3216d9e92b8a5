import { ByteReader } from '../../lib/bytes.ts';
import { NLM_F_DUMP } from '../netlink/netlink-constants.ts';
import {
  NFNL_SUBSYS_NFTABLES,
  NFPROTO_UNSPEC,
  NFT_MSG_DELTABLE,
  NFT_MSG_GETTABLE,
  NFT_MSG_NEWTABLE,
  NFTA_TABLE_NAME,
  NFTA_TABLE_OWNER,
} from './netfilter-constants.ts';
import { attributeAt, type NetfilterMessage, type NetfilterRequest, textAt } from './netfilter-message.ts';
import { NAME_SUFFIX } from './nft-table.ts';

/**
 * Older versions name their tables without NAME_SUFFIX. After an upgrade, such a legacy table stays in the inherited socket, and stands in
 * for its successor until that is created. So the upgrade has no moment without rules, and none with both.
 */

/** Each entry is the family and the name of the successor. */
export type LegacyTables = Set<string>;

export const DUMP_TABLES: NetfilterRequest = {
  subsystem: NFNL_SUBSYS_NFTABLES,
  type: NFT_MSG_GETTABLE,
  flags: NLM_F_DUMP,
  family: NFPROTO_UNSPEC,
  attributes: [],
};

/** The entry for a part of the answer to DUMP_TABLES; undefined unless it is a legacy table of the socket that asked. */
export function legacyTableIn(message: NetfilterMessage): string | undefined {
  if (message.kind !== 'object' || message.header === undefined) return undefined;
  const name = textAt(message.attributes, NFTA_TABLE_NAME);
  const owner = attributeAt(message.attributes, NFTA_TABLE_OWNER);
  const isOwn = owner !== undefined && new ByteReader(owner).u32() === message.header.portId;
  return isOwn && !name.endsWith(NAME_SUFFIX) ? `${message.header.family} ${name}${NAME_SUFFIX}` : undefined;
}

/** The request for the legacy table if there is one, or else the request as it is. */
export function toLegacyTable(request: NetfilterRequest, legacy: LegacyTables): NetfilterRequest {
  if (!legacy.has(tableOf(request))) return request;
  const name = nameIn(request).slice(0, -NAME_SUFFIX.length);
  return { ...request, attributes: [[NFTA_TABLE_NAME, name], ...request.attributes.slice(1)] };
}

/** Deletes each legacy table where its successor is created, and then takes it out of `legacy`. Earlier changes go to the legacy table. */
export function* succeeding(
  requests: Iterable<NetfilterRequest>,
  legacy: LegacyTables,
): Iterable<NetfilterRequest> {
  for (const request of requests) {
    if (request.type === NFT_MSG_NEWTABLE && legacy.has(tableOf(request))) {
      const removal = { ...request, type: NFT_MSG_DELTABLE, attributes: request.attributes.slice(0, 1) };
      yield toLegacyTable(removal, legacy);
      legacy.delete(tableOf(request));
    }
    yield toLegacyTable(request, legacy);
  }
}

function tableOf(request: NetfilterRequest): string {
  return `${request.family} ${nameIn(request)}`;
}

/** Every request of `NftTable` begins with the name of the table, and that attribute has the same number in all of them. */
function nameIn({ attributes: [first] }: NetfilterRequest): string {
  return typeof first?.[1] === 'string' ? first[1] : '';
}
