/** The findings of `lbctl doctor`, and their text and JSON output. Pure. */

import { type Topic, topicOf } from '../../daemon/messages/problems/problem-codes.ts';
import type { PortProbeResult, Problem, StatusDocument } from '../../daemon/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Paint, Style } from '../../lib/text/table.ts';
import type { Remark, Section } from '../check/check-report.ts';
import { printable } from '../render/text.ts';

/** The version of the JSON output. Increases when a field changes its meaning or is removed, not when one is added. */
const JSON_FORMAT_VERSION = 1;

/** A problem that `lbctl doctor` found: its severity, its text without a full stop, and optionally a command to run as the `remedy`. */
export type Finding = Remark & Pick<Problem, 'remedy' | 'code' | 'subjects'>;

export type Diagnosis =
  | {
      readonly title: string;
      /** A short description of the healthy state, shown if there are no findings. */
      readonly summary: string;
      /** The section's problems, most urgent first. None has the severity `note`. */
      readonly findings: readonly Finding[];
      /** Lines to print below the section. JSON has the `probes` that they describe. */
      readonly rows?: readonly string[];
      readonly probes?: readonly (PortProbeResult & { readonly ip: Ip })[];
    }
  /** A skipped section. `cause` is a problem that an earlier section reports. */
  | { readonly title: string; readonly cause: string };

export function finding(severity: Remark['severity'], text: string, remedy?: string): Finding {
  return { severity, text, ...(remedy === undefined ? {} : { remedy }) };
}

/** Selects the `lbctl status` problems of one topic, such as `Hosts`, and converts them to doctor's findings. */
export function statusFindings(problems: readonly Problem[], topic: Topic): readonly Finding[] {
  return problems.filter(({ code }) => topicOf(code) === topic).map(toFinding);
}

/** Omits a remedy that only says to run doctor. */
export function toFinding({ severity, text, code, subjects, remedy }: Problem): Finding {
  const shownRemedy = code === 'network-silent' || code === 'ebpf-unavailable' ? undefined : remedy;
  return { ...finding(severity, text, shownRemedy), ...(code && { code }), ...(subjects && { subjects }) };
}

/** The problems that say what this host does not reach on its VIP networks. */
export function ownNetworkProblems({ problems, election }: StatusDocument): readonly Problem[] {
  return problems.filter(
    ({ code, subjects }) =>
      code === 'network-silent' || (code === 'network-unreachable' && subjects?.host === election?.name),
  );
}

/** Converts the results of `lbd check` to doctor's findings, leaving out those that are only informational. */
export function findingsOf(sections: readonly Section[]): readonly Finding[] {
  return sections
    .flatMap(({ remarks }) => remarks)
    .filter(({ severity }) => severity !== 'note')
    .map(({ isJudgedByDaemon: _, ...remark }) => ({ ...remark, text: remark.text.replace(/\.$/, '') }));
}

export function hasErrors(diagnoses: readonly Diagnosis[]): boolean {
  return diagnoses.some(
    (each) => 'findings' in each && each.findings.some(({ severity }) => severity === 'error'),
  );
}

const SEVERITY_ORDER: readonly Remark['severity'][] = ['error', 'warning', 'unseen', 'note'];

export function mostUrgentFirst(findings: readonly Finding[]): readonly Finding[] {
  return findings.toSorted(
    (left, right) => SEVERITY_ORDER.indexOf(left.severity) - SEVERITY_ORDER.indexOf(right.severity),
  );
}

const LABELS: Readonly<Record<Remark['severity'], readonly [string, Style]>> = {
  note: ['ok', 'green'],
  unseen: ['unknown', 'dim'],
  warning: ['WARNING', 'yellow'],
  error: ['ERROR', 'red'],
};
const SKIPPED = 'skipped';

/** Clearer headings for some of doctor's sections. The titles themselves cannot change, because they identify the sections in JSON. */
const HEADINGS: Readonly<Record<string, string>> = {
  Others: 'Other LBs',
  Wire: 'ARP/NDP',
  'Routers and registers': 'BGP and IPAM',
};

function headingOf({ title }: Diagnosis): string {
  return HEADINGS[title] ?? title;
}

const COLUMN_GAP = '  ';

/** Renders doctor's output: a line for each healthy section, each problem (with its remedy below), and each reason for skipping. */
export function renderDiagnoses(diagnoses: readonly Diagnosis[], paint: Paint): string {
  const headingLengths = diagnoses.flatMap((each) => ('findings' in each ? [headingOf(each).length] : []));
  const width = Math.max(0, ...headingLengths);
  const line = (label: string, style: Style, title: string, text: string): string =>
    `${paint(style, label)}${' '.repeat(SKIPPED.length - label.length)}${COLUMN_GAP}${title.padEnd(width)}${COLUMN_GAP}${printable(text)}`;
  const indent = ' '.repeat(SKIPPED.length + width + 2 * COLUMN_GAP.length);
  const printedCauses = new Set<string>();
  const lines = diagnoses.flatMap((each): readonly string[] => {
    if ('cause' in each) {
      if (printedCauses.has(each.cause)) return [];
      printedCauses.add(each.cause);
      const skippedSections = diagnoses.filter((other) => 'cause' in other && other.cause === each.cause);
      const names = skippedSections.map(headingOf).join(', ');
      return [`${paint('dim', SKIPPED)}${COLUMN_GAP}${printable(`${names}: ${each.cause}`)}`];
    }
    const shown = each.findings.length > 0 ? each.findings : [finding('note', each.summary)];
    const findingLines = shown.flatMap(
      ({ severity, text, code, lines: toPaste = [], advice = [], remedy }) => {
        const [label, style] = LABELS[severity];
        const below = [...toPaste, ...advice, ...(remedy === undefined ? [] : [remedy])];
        const first = line(label, style, headingOf(each), code === undefined ? text : `${text} [${code}]`);
        return [first, ...below.map((row) => `${indent}${printable(row)}`)];
      },
    );
    return [...findingLines, ...(each.rows ?? []).map((row) => `${indent}  ${printable(row)}`)];
  });
  return `${lines.join('\n')}\n`;
}

const JSON_STATES: Readonly<Record<Remark['severity'], string>> = {
  note: 'ok',
  unseen: 'not-seen',
  warning: 'warning',
  error: 'error',
};

type SectionJson = {
  readonly title: string;
  readonly state: string;
  readonly cause?: string;
  readonly summary?: string;
  readonly findings?: readonly (Omit<Finding, 'severity'> & { readonly severity: string })[];
  readonly probes?: readonly PortProbeResult[];
};

/** Builds the output of `lbctl doctor --json`. A section's `state` is the severity of its most urgent finding. */
export function diagnosesDocument(diagnoses: readonly Diagnosis[]) {
  return {
    version: JSON_FORMAT_VERSION,
    sections: diagnoses.map((each): SectionJson => {
      if ('cause' in each) return { title: each.title, state: 'not-asked', cause: each.cause };
      const { title, summary, findings, probes } = each;
      const [first] = findings;
      return first === undefined
        ? { title, state: 'ok', summary, findings: [], ...(probes && { probes }) }
        : {
            title,
            state: JSON_STATES[first.severity],
            findings: findings.map(({ severity, ...rest }) => ({ severity: JSON_STATES[severity], ...rest })),
            ...(probes && { probes }),
          };
    }),
  };
}
