/**
 * Handles the nftables tables of older lbd versions, whose names lack the trailing space (`NAME_SUFFIX`). After an upgrade, such a
 * table still belongs to the inherited socket. lbd sends all requests to it until it creates the replacement, so exactly one of the
 * two exists.
 */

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

/** The nftables tables that an older lbd version left. Each is identified by its family and its current name. */
export type LegacyTables = Set<string>;

export const DUMP_TABLES: NetfilterRequest = {
  subsystem: NFNL_SUBSYS_NFTABLES,
  type: NFT_MSG_GETTABLE,
  flags: NLM_F_DUMP,
  family: NFPROTO_UNSPEC,
  attributes: [],
};

/** Checks one message of a table dump. Returns the table's family and current name if an older lbd version created it on this socket. */
export function legacyTableIn(message: NetfilterMessage): string | undefined {
  if (message.kind !== 'object' || message.header === undefined) return undefined;
  const name = textAt(message.attributes, NFTA_TABLE_NAME);
  const owner = attributeAt(message.attributes, NFTA_TABLE_OWNER);
  const isOwn = owner !== undefined && new ByteReader(owner).u32() === message.header.portId;
  return isOwn && !name.endsWith(NAME_SUFFIX) ? `${message.header.family} ${name}${NAME_SUFFIX}` : undefined;
}

/** Rewrites a request to use the table's old name, if the table that an older lbd version created still exists. */
export function toLegacyTable(request: NetfilterRequest, legacy: LegacyTables): NetfilterRequest {
  if (!legacy.has(tableOf(request))) return request;
  const name = nameIn(request).slice(0, -NAME_SUFFIX.length);
  return { ...request, attributes: [[NFTA_TABLE_NAME, name], ...request.attributes.slice(1)] };
}

/** Rewrites a batch so that it deletes each older version's table just before creating its replacement. Updates `legacy`. */
export function* replacingLegacyTables(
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

/** The name of the nftables table that a request is for. It is always the request's first attribute. */
function nameIn({ attributes: [first] }: NetfilterRequest): string {
  return typeof first?.[1] === 'string' ? first[1] : '';
}
