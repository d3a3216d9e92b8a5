/**
 * debian/changelog from CHANGELOG.md, whose sections are `## 0.2.0, 2027-03-01`, or `## 0.2.0, unreleased` for the version
 * being built. Their subsections, such as `### Added`, become `[ Added ]`, and the rows of their tables become items.
 */

export type ChangelogInputs = {
  readonly markdown: string;
  readonly version: string;
  readonly maintainer: string;
  /** Release time of the version being built, in seconds since 1970. */
  readonly epoch: number;
};

const WIDTH = 78;

export function debianChangelog({ markdown, version, maintainer, epoch }: ChangelogInputs): string {
  const [, ...sections] = markdown.split(/^## /m);
  return sections
    .map((section) => {
      const [title = '', ...rest] = section.split('\n');
      const [, released, date] = /^v?(\d[^\s,]*)(?:.*?(\d{4}-\d{2}-\d{2}))?/.exec(title) ?? [];
      const when = date === undefined ? epoch : Date.parse(`${date}T12:00:00Z`) / 1000;
      const changes = paragraphs(rest.join('\n'));
      return [
        `lbd (${date === undefined ? version : released}) unstable; urgency=medium`,
        ...(changes.length === 0 ? [wrap('See CHANGELOG.md.')] : changes),
        ` -- ${maintainer}  ${debianDate(when)}`,
      ].join('\n\n');
    })
    .join('\n\n')
    .concat('\n');
}

/** One paragraph for each subsection that has items. Items before the first subsection get no heading. */
function paragraphs(section: string): readonly string[] {
  return section.split(/^(?=### )/m).flatMap((group) => {
    const [, heading] = /^### (.*)/.exec(group) ?? [];
    const items = [...bullets(group), ...tableRows(group)].map(wrap);
    if (items.length === 0) return [];
    return [[...(heading === undefined ? [] : [`  [ ${heading} ]`]), ...items].join('\n')];
  });
}

/** The items of its lists, each on one line, without Markdown's marks. */
function bullets(markdown: string): readonly string[] {
  return markdown
    .split(/^- /m)
    .slice(1)
    .map((item) => (item.split(/\n\s*\n/)[0] ?? '').replaceAll(/\s+/g, ' ').replaceAll('`', '').trim());
}

/** The rows of its tables, each on one line, with the column's heading before each cell. */
function tableRows(markdown: string): readonly string[] {
  return (markdown.match(/(?:^\|.*\n?)+/gm) ?? []).flatMap((table) => {
    const [headings = [], , ...rows] = table.trim().split('\n').map(cellsOf);
    return rows.map((cells) =>
      cells.flatMap((cell, column) => (cell === '' ? [] : `${headings[column]}: ${cell}.`)).join(' '),
    );
  });
}

function cellsOf(row: string): readonly string[] {
  return row
    .replaceAll('`', '')
    .split('|')
    .slice(1, -1)
    .map((cell) => cell.trim());
}

function wrap(text: string): string {
  const lines: string[] = [];
  let line = '  *';
  for (const word of text.split(' ')) {
    if (line.length + 1 + word.length > WIDTH) {
      lines.push(line);
      line = '   ';
    }
    line += ` ${word}`;
  }
  return [...lines, line].join('\n');
}

/** As in RFC 5322: `Mon, 23 Nov 2026 11:00:00 +0000`. */
function debianDate(epoch: number): string {
  return new Date(epoch * 1000).toUTCString().replace('GMT', '+0000');
}
