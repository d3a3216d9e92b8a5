import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  error,
  note,
  renderReport,
  unseen,
  warning,
  withoutPlainNotes,
} from '../../../../src/cli/check/check-report.ts';
import { describeManagers } from '../../../../src/cli/check/managers/describe-managers.ts';
import { findingsOf, renderDiagnoses } from '../../../../src/cli/doctor/findings.ts';
import { colourPaint, plainPaint } from '../../../../src/lib/text/table.ts';

test('renderReport() prints headings, sentences and a conclusion', () => {
  const sections = [
    { title: 'Network', remarks: [note('It is so.'), warning('Is it meant so?')] },
    { title: 'Empty', remarks: [] },
    { title: 'Kubernetes', remarks: [error('It is \u001b[31mwrong.'), unseen('the rest.')] },
  ];
  assert.equal(
    renderReport(sections),
    `Network
  It is so.
  WARNING: Is it meant so?

Kubernetes
  ERROR: It is \\u{1b}[31mwrong.
  not checked: the rest.

1 error, 1 warning, 1 not checked
`,
  );
  assert.ok(renderReport(sections, colourPaint).includes('\u001b[31mERROR: It is'));
});

test('renderReport() reports that there are no errors', () => {
  assert.equal(renderReport([{ title: 'A', remarks: [note('b')] }]), 'A\n  b\n\nno errors\n');
});

test('check, setup and doctor print the remedy below its warning', () => {
  const settings = {
    keptAddresses: 'nothing',
    setting: undefined,
    hasDhcp: false,
    hasStaticAddress: true,
  } as const;
  const section = describeManagers(
    [{ manager: 'systemd-networkd', nic: 'eth0', file: '/a.network', settings }],
    30_000,
  );
  for (const text of [
    renderReport([section]),
    renderReport([withoutPlainNotes(section)]),
    renderDiagnoses([{ title: 'Host', summary: '', findings: findingsOf([section]) }], plainPaint),
  ])
    assert.match(
      text,
      /WARNING.* no KeepConfiguration=.*\n +To prevent that: mkdir .*KeepConfiguration=yes.*\n/,
    );
});
