/** Renders the entry `status`: a summary for people. Each section is short, and begins with what needs attention. */

import { printable } from '../../../lib/text/printable.ts';
import { plainPaint, renderTable } from '../../../lib/text/table.ts';
import { migrationText } from '../../messages/migration-text.ts';
import {
  allProblems,
  hostTable,
  nodeLines,
  omittedList,
  poolTable,
  rejectionLines,
  sessionTable,
  type Table,
  vipTable,
} from './tables.ts';
import { type ClusterStatus, JSON_ENTRY } from './types.ts';

export const MAX_SECTION_ROWS = 20;

export function renderClusterStatus(status: ClusterStatus): string {
  const { allocator, updatedAt, staleAt } = status;
  const sections = [
    lines([`Updated at ${updatedAt} by ${allocator}, the allocator. Stale after ${staleAt}.`]),
    lines(status.migration === undefined ? [] : [`Migration: ${migrationText(status.migration)}`]),
    lines(allProblems(status).map(({ severity, text }) => `${severity}: ${text}`)),
    lines(rejectionLines(status)),
    table(hostTable(status)),
    lines(nodeLines(status)),
    table(poolTable(status)),
    table(sessionTable(status)),
    // The problems above name the Services that are refused a VIP.
    table(vipTable({ vips: status.vips })),
  ];
  return sections.flatMap((shown) => (shown.length === 0 ? [] : `${shown.join('\n')}\n`)).join('\n');
}

/** The line that ends the text if the JSON document is incomplete. */
export function renderOmitted(omitted: NonNullable<ClusterStatus['omitted']>): string {
  return `\nTruncated: ${JSON_ENTRY} omits ${omittedList(omitted)}. Run lbctl on a host to see them.\n`;
}

function lines(texts: readonly string[]): readonly string[] {
  return section(texts, (shown) => shown.map(printable));
}

function table<Item>({ header, items, cellsOf }: Table<Item>): readonly string[] {
  return section(items, (shown) => renderTable(header, shown.map(cellsOf), plainPaint));
}

function section<Item>(
  items: readonly Item[],
  render: (shown: readonly Item[]) => readonly string[],
): readonly string[] {
  if (items.length === 0) return [];
  const more = items.length - MAX_SECTION_ROWS;
  return [...render(items.slice(0, MAX_SECTION_ROWS)), ...(more > 0 ? [`… and ${more} more`] : [])];
}
