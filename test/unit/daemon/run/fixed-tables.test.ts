import assert from 'node:assert/strict';
import { test } from 'node:test';
import { schemaTables } from '../../../../scripts/reference/schema-tables.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Config } from '../../../../src/config/types.ts';
import {
  mergeReloaded,
  RELOADABLE_KEYS,
  RESTART_ONLY_TABLES,
} from '../../../../src/daemon/run/fixed-tables.ts';

const BASE = 'gossip.seeds = ["192.0.2.1"]\nmetrics.listen = "127.0.0.1:7472"\n';

function configWith(key: string, value: boolean): Config {
  const parsed = parseConfig(`${BASE}${key} = ${value}\n`, 'lbd.toml', { hostName: 'edge' });
  assert.ok(parsed.ok, key);
  return parsed.value.config;
}

test('a change of a boolean key in a restart-only table waits for a restart, unless RELOADABLE_KEYS lists it', () => {
  const keys = schemaTables()
    .filter(({ path }) => RESTART_ONLY_TABLES.some((table) => table === path[0]))
    .flatMap(({ path, keys }) =>
      keys.filter(([, { type }]) => type === 'boolean').map(([name]) => [...path, name].join('.')),
    );
  const applied = keys.filter(
    (key) => mergeReloaded(configWith(key, false), configWith(key, true)).waiting.length === 0,
  );
  assert.deepEqual(applied.toSorted(), [...RELOADABLE_KEYS]);
});
