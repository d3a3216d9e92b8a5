import { PROBLEM_KINDS, type ProblemCode } from '../../daemon/messages/problem-codes.ts';
import type { Topic } from '../../daemon/messages/problem-kind.ts';
import type { Problem } from '../../daemon/types.ts';
import type { Remark, Section } from '../check/check-report.ts';
import type { Paint, Style } from '../render/table.ts';
import { printable } from '../render/text.ts';

/** What `lbctl doctor` found, and how it prints that. Pure. */

/** Increases when a field changes its meaning or is removed, not when one is added. */
const DOCTOR_VERSION = 1;

/** A remark as `lbd check` makes them, without the full stop, and what to type. */
export type Finding = Remark & { readonly remedy?: string };

/** One thing that doctor looks at. */
export type Diagnosis =
  | {
      readonly title: string;
      /** What is right, in a few words. It is shown when there are no findings. */
      readonly summary: string;
      /** Without notes, most urgent first. */
      readonly findings: readonly Finding[];
    }
  /** Not checked. `cause` is a problem that an earlier finding names. */
  | { readonly title: string; readonly cause: string };

export function finding(severity: Remark['severity'], text: string, remedy?: string): Finding {
  return { severity, text, ...(remedy === undefined ? {} : { remedy }) };
}

/** What `lbctl status` says about a topic, with its severity. */
export function statusFindings(problems: readonly Problem[], topic: Topic): readonly Finding[] {
  return problems.filter(({ code }) => topicOf(code) === topic).map(toFinding);
}

export function toFinding({ severity, text, remedy }: Problem): Finding {
  return finding(severity, text, remedy);
}

/** Undefined for a problem of another version of lbd. */
export function topicOf(code: string | undefined): Topic | undefined {
  return code !== undefined && Object.hasOwn(PROBLEM_KINDS, code)
    ? PROBLEM_KINDS[code as ProblemCode].topic
    : undefined;
}

/** The remarks of sections of `lbd check` that are more than information. */
export function findingsOf(sections: readonly Section[]): readonly Finding[] {
  return sections
    .flatMap(({ remarks }) => remarks)
    .filter(({ severity }) => severity !== 'note')
    .map(({ severity, text }) => ({ severity, text: text.replace(/\.$/, '') }));
}

export function hasErrors(diagnoses: readonly Diagnosis[]): boolean {
  return diagnoses.some(
    (each) => 'findings' in each && each.findings.some(({ severity }) => severity === 'error'),
  );
}

const ORDER: readonly Remark['severity'][] = ['error', 'warning', 'unseen', 'note'];

export function mostUrgentFirst(findings: readonly Finding[]): readonly Finding[] {
  return findings.toSorted((left, right) => ORDER.indexOf(left.severity) - ORDER.indexOf(right.severity));
}

const LABELS: Readonly<Record<Remark['severity'], readonly [string, Style]>> = {
  note: ['ok', 'green'],
  unseen: ['unknown', 'dim'],
  warning: ['WARNING', 'yellow'],
  error: ['ERROR', 'red'],
};
const SKIPPED = 'skipped';

/** The title of a section identifies it in JSON, so it stays. These have another name in the text. */
const HEADINGS: Readonly<Record<string, string>> = {
  Others: 'Other LBs',
  Wire: 'ARP/NDP',
  'Routers and registers': 'BGP and IPAM',
};

function headingOf({ title }: Diagnosis): string {
  return HEADINGS[title] ?? title;
}

const GAP = '  ';

/** One line for what is right, one for each finding with its remedy below, and one for all that one cause prevented. */
export function renderDiagnoses(diagnoses: readonly Diagnosis[], paint: Paint): string {
  const titles = diagnoses.flatMap((each) => ('findings' in each ? [headingOf(each).length] : []));
  const width = Math.max(0, ...titles);
  const line = (label: string, style: Style, title: string, text: string): string =>
    `${paint(style, label)}${' '.repeat(SKIPPED.length - label.length)}${GAP}${title.padEnd(width)}${GAP}${printable(text)}`;
  const indent = ' '.repeat(SKIPPED.length + width + 2 * GAP.length);
  const causes = new Set<string>();
  const lines = diagnoses.flatMap((each): readonly string[] => {
    if ('cause' in each) {
      if (causes.has(each.cause)) return [];
      causes.add(each.cause);
      const all = diagnoses.filter((other) => 'cause' in other && other.cause === each.cause);
      const names = all.map(headingOf).join(', ');
      return [`${paint('dim', SKIPPED)}${GAP}${printable(`${names}: ${each.cause}`)}`];
    }
    const shown = each.findings.length > 0 ? each.findings : [finding('note', each.summary)];
    return shown.flatMap(({ severity, text, remedy }) => {
      const [label, style] = LABELS[severity];
      const remedies = remedy === undefined ? [] : [`${indent}${printable(remedy)}`];
      return [line(label, style, headingOf(each), text), ...remedies];
    });
  });
  return `${lines.join('\n')}\n`;
}

const STATES: Readonly<Record<Remark['severity'], string>> = {
  note: 'ok',
  unseen: 'not-seen',
  warning: 'warning',
  error: 'error',
};

/** The same for programs. `state` is that of the most urgent finding. */
export function diagnosesDocument(diagnoses: readonly Diagnosis[]) {
  return {
    version: DOCTOR_VERSION,
    sections: diagnoses.map((each) => {
      if ('cause' in each) return { title: each.title, state: 'not-asked', cause: each.cause };
      const { title, summary, findings } = each;
      const [first] = findings;
      return first === undefined
        ? { title, state: 'ok', summary, findings: [] }
        : {
            title,
            state: STATES[first.severity],
            findings: findings.map(({ severity, ...rest }) => ({ severity: STATES[severity], ...rest })),
          };
    }),
  };
}
