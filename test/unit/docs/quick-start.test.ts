import assert from 'node:assert/strict';
import { test } from 'node:test';
import { helmSteps, installSteps, shellBlocksOf } from '../../support/quick-start.ts';
import { readmeCommands } from '../../vm/support/readme.ts';
import { textOf } from './pages.ts';

const PAGE = textOf('docs/quick-start.md');

test('docs/quick-start.md has the commands that the tests on a real machine look for, in their order', () => {
  const beginnings = [
    'lbctl setup',
    'lbctl check',
    'kubectl create deployment',
    'kubectl create service',
    'kubectl get service',
    'lbctl status',
    'ip addr',
    'curl http://10.0.0.200/',
  ];
  const typed = readmeCommands({}).map(({ text }) => text);
  const places = beginnings.map((beginning) => typed.findIndex((command) => command.startsWith(beginning)));
  assert.ok(!places.includes(-1), typed.join('\n'));
  assert.deepEqual(
    places,
    places.toSorted((a, b) => a - b),
  );
  assert.equal(places.at(-1), typed.length - 1, 'the VIP answers at the end');
});

test('the README and docs/quick-start.md install by the same commands, to which the page only adds checks and Helm', () => {
  const { prepare, firstHost, furtherHost, service } = installSteps();
  const isCheck = (command: string) => /^(?:lbctl (?:check|status)|kubectl get|ip addr|curl)\b/.test(command);
  const [invite = ''] = /(?<=`)lbctl invite[^`]*/.exec(textOf('README.md')) ?? [];
  assert.deepEqual(
    shellBlocksOf(PAGE)
      .flat()
      .filter((command) => !isCheck(command)),
    [...prepare, ...firstHost, invite, ...furtherHost, ...helmSteps(), ...service].filter(
      (command) => !isCheck(command),
    ),
  );
});

test('the README and docs/quick-start.md need no server that the reader has to provide', () => {
  for (const text of [textOf('README.md'), PAGE]) assert.doesNotMatch(text, /\.example\b/);
});

test('the commands for Helm build only the chart and its image', () => {
  assert.equal(helmSteps()[0], 'make chart');
});
