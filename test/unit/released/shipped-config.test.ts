import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { HEADER, LOG_TABLE } from '../../../src/cli/setup/new-host.ts';
import { NO_RELEASED } from '../../support/released.ts';
import { loadReleased } from './releases.ts';

const SHIPPED = readFileSync(new URL('../../../etc/lbd.toml.example', import.meta.url), 'utf8');

// A downgrade keeps an edited /etc/lbd.toml, and lbd refuses a table that it does not know, even an empty one.
test('the released version accepts the shipped lbd.toml', { skip: NO_RELEASED }, async () => {
  const { parseConfig } =
    await loadReleased<typeof import('../../../src/config/parse.ts')>('src/config/parse.ts');
  const parsed = parseConfig(SHIPPED, 'lbd.toml', { hostName: 'edge' });
  assert.deepEqual(parsed.ok ? [] : parsed.error, []);
});

// It may receive these lines from "lbctl invite".
test('the released version accepts what setup adds on a new host', { skip: NO_RELEASED }, async () => {
  const { parseConfig } =
    await loadReleased<typeof import('../../../src/config/parse.ts')>('src/config/parse.ts');
  const parsed = parseConfig(`${HEADER}${LOG_TABLE}`, 'lbd.toml', { hostName: 'edge' });
  assert.equal(parsed.ok && parsed.value.config.log.format, 'text');
});
