/** Reads one entry of a Secret. Errors name entries, and never quote their content. */

import type { ObjectName } from '../../kube/io/created-objects.ts';
import { type RawRecord, recordOf } from '../../kube/raw.ts';
import { objectText } from '../../kube/resource-paths.ts';
import { LbdError } from '../../lib/errors.ts';
import type { PodApi } from './pod-api.ts';

export function entryOf(secret: RawRecord, key: string): Buffer | undefined {
  const entry = recordOf(secret['data'])[key];
  return typeof entry === 'string' ? Buffer.from(entry, 'base64') : undefined;
}

/** Throws if the Secret or the entry does not exist. */
export async function readEntry(api: PodApi, name: ObjectName, key: string): Promise<Buffer> {
  const title = objectText('Secret', name);
  const secret = await api.get(name);
  if (secret === undefined) throw new LbdError('installer.secret', `${title} does not exist`);
  const entry = entryOf(secret, key);
  if (entry !== undefined) return entry;
  const others = Object.keys(recordOf(secret['data'])).join(', ');
  throw new LbdError('installer.secret', `${title} has no entry ${key}${others && `, only ${others}`}`);
}
