import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ConfigProblem } from '../../../../src/config/types.ts';
import { ConfigOrigin } from '../../../../src/daemon/run/config-origin.ts';

const WARNING: ConfigProblem = {
  severity: 'warning',
  file: '/etc/lbd.toml',
  line: 6,
  key: 'local.lifetime',
  message: 'expected a lifetime, got 0',
};
const ERROR: ConfigProblem = { ...WARNING, severity: 'error', line: 7, key: 'pool[0].name', message: 'no' };

function originWith(warnings: readonly ConfigProblem[]): ConfigOrigin {
  const listing = () => assert.fail('nobody asked for it');
  return new ConfigOrigin('/etc/lbd.toml', { digest: 'abc', warnings, listing });
}

test('ConfigOrigin names file, line and key of a warning', () => {
  const { warnings } = originWith([WARNING]);
  const [{ text, severity } = {}] = warnings;
  assert.equal(text, '/etc/lbd.toml:6: local.lifetime: expected a lifetime, got 0');
  assert.equal(severity, 'warning');
});

test('ConfigOrigin gives only errors as reasons for a refused reload', () => {
  const origin = originWith([]);
  const reasons = ['/etc/lbd.toml:7: pool[0].name: no'];
  origin.recordRejection([WARNING, ERROR]);
  assert.deepEqual(origin.status([]).reloadProblems, reasons);
  assert.equal(origin.isReloaded, false);
});

test('ConfigOrigin reports a misreading as an error, with the pools that it suspends', () => {
  const { warnings } = originWith([[], ['a', 'b'], ['*']].map((suspends) => ({ ...ERROR, suspends })));
  assert.ok(warnings.every(({ code, severity }) => code === 'config-misread' && severity === 'error'));
  const endings = warnings.map(({ text }) => text.replace(/.*(?: from|:) /, ''));
  assert.deepEqual(endings, ['no', 'the pools "a", "b"', 'any pool']);
});
