import type { PoolAddressStatus, PoolsDocument } from '../../daemon/types.ts';
import {
  type Cell,
  colourPaint,
  type Paint,
  plainPaint,
  renderTable,
  type Style,
} from '../../lib/text/table.ts';
import type { CliIo } from '../cli-io.ts';
import { fetchPools } from '../control-client.ts';
import { USAGE_HEADER, usageRows } from '../render/pool-columns.ts';
import { formatAge, jsonText, printable } from '../render/text.ts';

export async function showPools(
  socket: string,
  name: string | undefined,
  json: boolean,
  io: CliIo,
): Promise<void> {
  const document = await fetchPools(socket, name);
  if (json) io.out(jsonText(document));
  else io.out(renderPools(document, io.colour ? colourPaint : plainPaint, io.terminal?.()?.columns));
}

const ADDRESS_HEADER = ['ADDRESS', 'STATE', 'SERVICE', 'REASON'];

export function renderPools(document: PoolsDocument, paint: Paint, width?: number): string {
  const { pools, addresses, addressCount = 0 } = document;
  const lines =
    addresses === undefined
      ? poolLines(pools, paint, width)
      : addressLines(addresses, addressCount, paint, width);
  return [...lines, ...allocatorLines(document)].map((line) => `${line}\n`).join('');
}

function poolLines(
  pools: PoolsDocument['pools'],
  paint: Paint,
  width: number | undefined,
): readonly string[] {
  if (pools.length === 0) return ['No pool is configured: add a [[pool]] with addresses.'];
  const rows = pools.flatMap((pool) => usageRows(pool.name, pool.families, audienceText(pool)));
  return renderTable([...USAGE_HEADER, 'FOR'], rows, paint, width);
}

function audienceText({
  audience = 'everyone',
  autoAssign,
  register,
}: PoolsDocument['pools'][number]): string {
  const parts = [audience];
  if (!autoAssign) parts.push('only Services that request it');
  if (register?.readAgoMs !== undefined)
    parts.push(`${register.name}, read ${formatAge(register.readAgoMs)} ago`);
  else if (register !== undefined) parts.push(register.name);
  return parts.join('; ');
}

const STATE_STYLES: Partial<Readonly<Record<PoolAddressStatus['state'], Style>>> = {
  used: 'green',
  taken: 'yellow',
};

function addressLines(
  addresses: readonly PoolAddressStatus[],
  count: number,
  paint: Paint,
  width: number | undefined,
): readonly string[] {
  if (addresses.length === 0) return ['All addresses in the pool are free.'];
  const rows = addresses.map((address): readonly Cell[] => {
    const { ip, state, services } = address;
    const style = STATE_STYLES[state];
    return [
      ip,
      style === undefined ? state : { text: state, style },
      services.join(', ') || '-',
      reasonText(address),
    ];
  });
  const moreLine = count > addresses.length ? [`and ${count - addresses.length} more`] : [];
  return [...renderTable(ADDRESS_HEADER, rows, paint, width), ...moreLine];
}

function reasonText({ reason, released }: PoolAddressStatus): string {
  if (released === undefined) return reason ?? '';
  return `released ${formatAge(released.agoMs)} ago, free in ${formatAge(released.keptForMs)}`;
}

/** Returns a footnote that this host's pool usage may be incomplete. Only the host that allocates VIPs probes which IPs are in use. */
function allocatorLines({ host, allocator, pools }: PoolsDocument): readonly string[] {
  if (allocator.self || pools.length === 0) return [];
  const { holder } = allocator;
  const text =
    holder === undefined
      ? `There is no allocator at the moment. ${host} may not know every address that is in use.`
      : `The allocator is ${holder}. Run lbctl there to see every address that is in use.`;
  return ['', printable(text)];
}
