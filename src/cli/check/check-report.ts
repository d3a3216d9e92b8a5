/** The report that `lbd check` prints: sections of remarks, each with a severity. */

import { type Paint, plainPaint, type Style } from '../../lib/text/table.ts';
import { plural, printable } from '../render/text.ts';

export type Remark = {
  /** `unseen`: the check could not run, for example without root. `warning`: valid but suspicious. `error`: lbd would not work. */
  readonly severity: 'note' | 'unseen' | 'warning' | 'error';
  readonly text: string;
  /** Lines to paste into the configuration, which are printed below the text. */
  readonly lines?: readonly string[];
  /** What to do about a warning or an error. It is printed wherever the remark is, also where notes are left out. */
  readonly advice?: readonly string[];
  /** Set if a running lbd judges the same thing, and knows more. Doctor then shows only lbd's view. */
  readonly isJudgedByDaemon?: true;
};

export type Section = { readonly title: string; readonly remarks: readonly Remark[] };

export function note(text: string): Remark {
  return { severity: 'note', text };
}

export function unseen(text: string): Remark {
  return { severity: 'unseen', text };
}

export function warning(text: string): Remark {
  return { severity: 'warning', text };
}

export function error(text: string): Remark {
  return { severity: 'error', text };
}

/** Adds advice that applies to all of the remarks, so that it is printed below the last one. */
export function withAdvice(remarks: readonly Remark[], ...advice: readonly string[]): readonly Remark[] {
  const last = remarks.at(-1);
  return last === undefined ? [] : remarks.with(-1, { ...last, advice });
}

export function judgedByDaemon(remark: Remark): Remark {
  return { ...remark, isJudgedByDaemon: true };
}

export function withoutDaemonRemarks({ title, remarks }: Section): Section {
  return { title, remarks: remarks.filter(({ isJudgedByDaemon }) => !isJudgedByDaemon) };
}

/** Drops the notes that only describe. A section that proposes lines to paste keeps its notes, because they give the reason. */
export function withoutPlainNotes(section: Section): Section {
  const { title, remarks } = section;
  if (remarks.some(({ lines }) => lines !== undefined)) return section;
  return { title, remarks: remarks.filter(({ severity }) => severity !== 'note') };
}

const STYLES: Readonly<Record<Remark['severity'], Style | undefined>> = {
  note: undefined,
  unseen: 'dim',
  warning: 'yellow',
  error: 'red',
};

const LABELS: Readonly<Record<Remark['severity'], string>> = {
  note: '',
  unseen: 'not checked: ',
  warning: 'WARNING: ',
  error: 'ERROR: ',
};

export function renderReport(sections: readonly Section[], paint: Paint = plainPaint): string {
  const blocks = sections
    .filter(({ remarks }) => remarks.length > 0)
    .map(({ title, remarks }) => [
      paint('bold', title),
      ...remarks.map((remark) => renderRemark(remark, paint)),
    ]);
  return [...blocks, [summaryLine(sections, paint)]].map((lines) => `${lines.join('\n')}\n`).join('\n');
}

function renderRemark({ severity, text, lines = [], advice = [] }: Remark, paint: Paint): string {
  const style = STYLES[severity];
  const line = printable(`${LABELS[severity]}${text}`);
  const toPaste = lines.map((each) => `\n    ${printable(each)}`).join('');
  const toDo = advice.map((each) => `\n  ${printable(each)}`).join('');
  return `  ${style === undefined ? line : paint(style, line)}${toPaste}${toDo}`;
}

export function countRemarks(sections: readonly Section[], severity: Remark['severity']): number {
  return sections.flatMap(({ remarks }) => remarks).filter((remark) => remark.severity === severity).length;
}

function summaryLine(sections: readonly Section[], paint: Paint): string {
  const [errors, warnings, unchecked] = (['error', 'warning', 'unseen'] as const).map((severity) =>
    countRemarks(sections, severity),
  ) as [number, number, number];
  const otherCounts = [
    ...(warnings > 0 ? [paint('yellow', plural(warnings, 'warning'))] : []),
    ...(unchecked > 0 ? [`${unchecked} not checked`] : []),
  ];
  if (errors > 0) return [paint('red', plural(errors, 'error')), ...otherCounts].join(', ');
  return [paint('green', 'no errors'), ...otherCounts].join(', ');
}
