import assert from 'node:assert/strict';
import { parseConfig } from '../../../src/config/parse.ts';
import type { Config } from '../../../src/config/types.ts';

type Table = 'host' | 'local' | 'reloadableVirtual' | 'deadNodes' | 'gossip';

/** Values that differ from the defaults. Of a `Table`, only the changed keys are needed. */
export type ConfigChanges = Partial<Omit<Config, Table>> & { readonly [Key in Table]?: Partial<Config[Key]> };

const parsed = parseConfig('[gossip]\n', 'lbd.toml', { hostName: 'h1' });
const DEFAULTS = parsed.ok ? parsed.value.config : assert.fail(JSON.stringify(parsed.error));

/** The parser's defaults for the host `h1`, without pools. `gossip: {}` turns gossip on, as an empty `[gossip]` does. */
export function buildConfig(allChanges: ConfigChanges = {}): Config {
  const { host, local, reloadableVirtual, deadNodes, gossip, ...changes } = allChanges;
  return {
    ...DEFAULTS,
    ...changes,
    host: { ...DEFAULTS.host, ...host },
    local: { ...DEFAULTS.local, ...local },
    reloadableVirtual: { ...DEFAULTS.reloadableVirtual, ...reloadableVirtual },
    deadNodes: { ...DEFAULTS.deadNodes, ...deadNodes },
    gossip: gossip && { ...(DEFAULTS.gossip ?? assert.fail()), ...gossip },
  };
}
