/** Renders a support bundle's manifest.txt: the files included, those missing, and any secrets that may not have been removed. */

import { renderColumns } from '../../lib/text/table.ts';
import { plural } from '../render/text.ts';

export type ManifestEntry = {
  readonly file: string;
  readonly origin: string;
  readonly bytes: number;
  readonly redactedCount: number;
  /** Set if the file is truncated: the limit that was hit. */
  readonly truncation: string | undefined;
};

export type MissingFile = { readonly file: string; readonly reason: string };

export type Manifest = {
  readonly title: string;
  readonly entries: readonly ManifestEntry[];
  readonly missing: readonly MissingFile[];
  /** Secret files that could not be read, so their contents could not be redacted. */
  readonly unknownSecrets: readonly string[];
};

export function renderManifest({ title, entries, missing, unknownSecrets }: Manifest): string {
  const blocks = [
    [title],
    renderSection('In this bundle:', entries, ({ file, origin, bytes, redactedCount, truncation }) => [
      file,
      plural(bytes, 'byte'),
      origin,
      [
        ...(truncation === undefined ? [] : [`cut ${truncation}`]),
        ...(redactedCount === 0 ? [] : [`${plural(redactedCount, 'secret')} removed`]),
      ].join(', '),
    ]),
    renderSection('Not in this bundle:', missingFileLines(missing), (line) => [line]),
    renderSection(
      'Secrets that could not be read. If they are in this bundle, they were not removed:',
      unknownSecrets,
      (secret) => [secret],
    ),
  ];
  return blocks
    .filter((lines) => lines.length > 0)
    .map((lines) => `${lines.join('\n')}\n`)
    .join('\n');
}

/** Lists the files missing from a support bundle, one line per reason, since a stopped daemon accounts for many at once. */
export function missingFileLines(missing: readonly MissingFile[]): readonly string[] {
  const byReason = Map.groupBy(missing, ({ reason }) => reason);
  return [...byReason].map(([reason, files]) => `${files.map(({ file }) => file).join(', ')}: ${reason}`);
}

function renderSection<Row>(
  heading: string,
  rows: readonly Row[],
  cells: (row: Row) => readonly string[],
): readonly string[] {
  if (rows.length === 0) return [];
  return [heading, ...renderColumns(rows.map(cells), (_, text) => text).map((line) => `  ${line}`)];
}
