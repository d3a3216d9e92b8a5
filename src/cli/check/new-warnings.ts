/** Finds what `lbctl check` says about a reloaded configuration, but not about the previous one. */

import { hostname } from 'node:os';
import { parseConfig } from '../../config/parse.ts';
import type { ConfigListing } from '../../config/types.ts';
import { loadHostConfig } from '../../daemon/run/config-map/config-source.ts';
import { plainPaint } from '../../lib/text/table.ts';
import { renderConfig } from '../render/render-config.ts';
import { accessOf, sectionsOf } from './check.ts';
import type { Section } from './check-report.ts';
import type { CheckInputs } from './checks.ts';

/** Short, because a reload must stay quick while the API server is unreachable. */
const API_TIMEOUT_MS = 2_000;

/** Checks both configurations against the host as it is now. Contacts the API server, but no health check, DHCP server or external IPAM. */
export async function newWarnings(before: ConfigListing, after: ConfigListing): Promise<readonly string[]> {
  const [previous, current] = [fromListing(before), fromDisk(after) ?? fromListing(after)];
  if (previous === undefined || current === undefined) return [];
  const options = { isOffline: false, timeoutMs: API_TIMEOUT_MS };
  const [previousAccess, access] = await Promise.all([
    accessOf(previous.config, options),
    accessOf(current.config, options),
  ]);
  const offline = { isOffline: true, listsServices: false };
  return addedWarnings(
    await sectionsOf(previous, previousAccess, offline),
    await sectionsOf(current, access, offline),
  );
}

/** The warnings and errors of `after` that `before` lacks, each in one line with its advice. */
function addedWarnings(before: readonly Section[], after: readonly Section[]): readonly string[] {
  const remarksOf = (sections: readonly Section[]) =>
    sections
      .flatMap(({ remarks }) => remarks)
      .filter(({ severity }) => severity === 'warning' || severity === 'error');
  const known = new Set(remarksOf(before).map(({ text }) => text));
  return remarksOf(after)
    .filter(({ text }) => !known.has(text))
    .map(({ text, lines = [], advice = [] }) => [text, ...lines, ...advice].join(' '));
}

/** Only the daemon still has the previous configuration. Undefined if a daemon of another version lists keys that this lbctl lacks. */
function fromListing(listing: ConfigListing): CheckInputs['loaded'] | undefined {
  const parsed = parseConfig(renderConfig(listing, plainPaint), '', { hostName: hostname() });
  return parsed.ok
    ? { config: parsed.value.config, files: listing.files, values: () => listing.values }
    : undefined;
}

/** Unlike the listing, the files have the changes that wait for a restart. Undefined if this user reads other text than the daemon. */
function fromDisk({ files: [file], digest }: ConfigListing): CheckInputs['loaded'] | undefined {
  const loaded = file === undefined ? undefined : loadHostConfig(file);
  return loaded?.ok && loaded.value.digest === digest ? loaded.value : undefined;
}
