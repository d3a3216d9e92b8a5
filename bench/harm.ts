import { errorText } from '../src/lib/errors.ts';
import { plainPaint, renderTable } from '../src/lib/text/table.ts';
import { TIMINGS } from '../test/support/harm/configuration.ts';
import { CASES, type Case, keysOf, ROLES } from '../test/support/harm/matrix.ts';
import { nameOfPair, PAIRS, runPair } from '../test/support/harm/pairs.ts';
import { NO_MATRIX, runCase } from '../test/support/harm/run-case.ts';
import {
  type Comparison,
  findingText,
  type Judged,
  judge,
  lossesText,
  type Probing,
} from '../test/support/harm/verdict.ts';
import { ServiceManager } from '../test/support/stand-ins/service-manager.ts';
import { type Figures, IS_TRIAL } from './harness.ts';

/**
 * The whole fault matrix with the default timers (docs/design/testing.md). $CASES is a regular expression that selects cases by
 * `topology/fault`, and pairs by `topology/operation+fault`.
 */

export const LONGEST_MIN = 180;

const SELECTED = new RegExp(process.env['CASES'] ?? (IS_TRIAL ? '^one-nic/lbd-restarts$' : ''));

export async function run(figures: Figures): Promise<void> {
  if (NO_MATRIX !== false) return void process.stderr.write(`harm is skipped: it ${NO_MATRIX}\n`);
  const cases = CASES.filter((tested) => SELECTED.test(nameOf(tested)));
  const pairs = PAIRS.filter((pair) => SELECTED.test(nameOfPair(pair)));
  if (cases.length + pairs.length === 0)
    throw new Error(`CASES matches none of ${[...CASES.map(nameOf), ...PAIRS.map(nameOfPair)].join(', ')}`);
  ServiceManager.build();
  const rows: (readonly string[])[] = [];
  const probings: Probing[] = [];
  for (const tested of cases) {
    let problems: readonly string[];
    try {
      const comparison = await runCase(tested, TIMINGS.default);
      const findings = judge(tested, comparison);
      rows.push(...rowsOf(tested, comparison, findings));
      if (comparison.slowRecoveries.length > 0) rows.push([nameOf(tested), '', '', '', 'SLOW RECOVERY']);
      probings.push(comparison.probing);
      const worse = findings.filter(({ tradeOff }) => tradeOff === undefined);
      problems = [...worse.map(findingText), ...comparison.slowRecoveries, ...comparison.probing.falseAlarms];
    } catch (error) {
      // One case that does not recover must not cost the results of the others.
      if (IS_TRIAL) throw error;
      rows.push([nameOf(tested), '', '', '', 'ERROR']);
      problems = [errorText(error)];
    }
    record(figures, nameOf(tested), problems);
  }
  for (const pair of pairs) {
    const problems = await runPair(pair, TIMINGS.default).then(
      ({ outages, probing }) => {
        probings.push(probing);
        return [...outages, ...probing.falseAlarms];
      },
      (error) => [errorText(error)],
    );
    rows.push([nameOfPair(pair), '', '', '', problems.length === 0 ? 'ok' : 'FAILED']);
    record(figures, nameOfPair(pair), problems);
  }
  const header = ['CASE', 'ROLE', 'LOST WITH THE DEFAULTS', 'LOST WITH THE REACTIONS OFF', 'VERDICT'];
  process.stdout.write(`\n${renderTable(header, rows, plainPaint).join('\n')}\n\n`);
  const sent = probings.reduce((sum, probing) => sum + probing.sent, 0);
  const falseAlarms = probings.flatMap((probing) => probing.falseAlarms);
  process.stdout.write(`Service probes sent: ${sent}, false alarms: ${falseAlarms.length}\n\n`);
}

function record(figures: Figures, name: string, problems: readonly string[]): void {
  figures.record({
    bench: 'harm',
    case: name,
    value: problems.length,
    unit: 'findings',
    target: { atMost: 0 },
    against: problems.join('; '),
  });
}

function rowsOf(tested: Case, { defaults, off }: Comparison, findings: readonly Judged[]) {
  return keysOf(ROLES).map((role) => {
    const hasRole = (each: { readonly role: string }) => each.role === role;
    const verdicts = new Set(
      findings.filter(hasRole).map(({ tradeOff }) => (tradeOff ? `trade-off: ${tradeOff.name}` : 'WORSE')),
    );
    const losses = [defaults, off].map((arm) => lossesText(arm.filter(hasRole)));
    return [nameOf(tested), role, ...losses, [...verdicts].sort().join('; ') || 'ok'];
  });
}

function nameOf({ topology, fault }: Case): string {
  return `${topology}/${fault}`;
}
