/** Reads what the chart passes to the installer in its environment, and turns it into this node's configuration file. */

import { MAX_MEMBER_NAME_LENGTH } from '../../config/gossip.ts';
import { isTable } from '../../config/toml/merge.ts';
import { DEFAULT_CONFIG_MAP } from '../../kube/permissions.ts';
import { recordOf } from '../../kube/raw.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { formatEndpoint, parseIp } from '../../lib/ip.ts';
import type { CliIo } from '../cli-io.ts';
import { renderTable } from '../import/toml.ts';

const METRICS_PORT = 7_472;
const HEADER = '# The Helm chart writes this file. Put changes for this host into another drop-in.';

type Environment = CliIo['env'];

/** Returns a variable that the chart always sets. Throws if it is missing. */
export function requiredSetting(env: Environment, name: string): string {
  const value = env[name];
  if (value) return value;
  throw badSetting(name, "is not set: this command runs in the pods of lbd's Helm chart");
}

/** The user's Secret with the gossip key. Undefined if the installers generate one. */
export function existingSecretOf(env: Environment): { namespace: string; name: string } | undefined {
  const text = env['LBD_KEY_SECRET'];
  if (!text) return undefined;
  const [, namespace, name] = /^([^/]+)\/([^/]+)$/.exec(text) ?? [];
  if (namespace !== undefined && name !== undefined) return { namespace, name };
  throw badSetting('LBD_KEY_SECRET', `must be NAMESPACE/NAME, got ${JSON.stringify(text)}`);
}

/** Returns the text of the drop-in: the tables from the chart's values, and the settings that depend on the node. */
export function dropInText(env: Environment): string {
  const node = requiredSetting(env, 'NODE_NAME');
  const given = objectSetting(env, 'LBD_HOST_CONFIG', /^\w+$/, 'tables of lbd.toml');
  const tables = {
    ...given,
    host: { name: node.length <= MAX_MEMBER_NAME_LENGTH ? node : undefined, node },
    kubernetes: { ...recordOf(given['kubernetes']), config_map: DEFAULT_CONFIG_MAP },
    gossip: { discover: 'kubernetes', ...recordOf(given['gossip']) },
    ...(given['metrics'] !== undefined && {
      metrics: { listen: metricsAddressOf(env), ...recordOf(given['metrics']) },
    }),
  };
  const blocks = Object.entries(tables).flatMap(([name, content]) =>
    Array.isArray(content)
      ? content.flatMap((table) => renderTable(`[[${name}]]`, recordOf(table)))
      : renderTable(`[${name}]`, recordOf(content)),
  );
  return [[HEADER], ...blocks].map((lines) => `${lines.join('\n')}\n`).join('\n');
}

/** The entries of Secrets that the configuration needs on the host, by the name of their file. */
export function secretEntriesOf(
  env: Environment,
): ReadonlyMap<string, Readonly<Record<'namespace' | 'name' | 'key', string>>> {
  const files = objectSetting(env, 'LBD_SECRET_FILES', /^\w[-.\w]*$/, 'entries of Secrets by file name');
  return new Map(
    Object.entries(files).map(([file, entry]) => {
      const { namespace, name, key } = recordOf(entry);
      return [file, { namespace: String(namespace), name: String(name), key: String(key) }];
    }),
  );
}

/** Parses a variable with a JSON object, whose keys must match `keys`. */
function objectSetting(
  env: Environment,
  name: string,
  keys: RegExp,
  content: string,
): Readonly<Record<string, unknown>> {
  let object: unknown;
  try {
    // TOML has no null, and in Helm it means that a key is not set.
    object = JSON.parse(env[name] || '{}', (_key, value) => value ?? undefined);
  } catch (error) {
    throw badSetting(name, `must be JSON: ${errorText(error)}`);
  }
  if (isTable(object) && Object.keys(object).every((key) => keys.test(key))) return object;
  throw badSetting(name, `must be an object with ${content}`);
}

/** The Node's own IP, so that the port does not answer on VIPs. */
function metricsAddressOf(env: Environment): string {
  const ip = parseIp(requiredSetting(env, 'NODE_IP'));
  if (ip === undefined) throw badSetting('NODE_IP', 'must be an IP address');
  return formatEndpoint(ip, METRICS_PORT);
}

function badSetting(name: string, problem: string): LbdError {
  return new LbdError('installer.bad-setting', `${name} ${problem}`);
}
