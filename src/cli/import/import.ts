import { assert } from '../../lib/assert.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import type { CliIo } from '../cli-io.ts';
import { inputName, readInput } from '../read-input.ts';
import { plural, printable } from '../render/text.ts';
import { acceptedTables } from './accepted.ts';
import { separatePools } from './addresses.ts';
import { CILIUM } from './cilium.ts';
import { KUBE_VIP } from './kube-vip.ts';
import { type Leftover, Leftovers, titleOf } from './leftovers.ts';
import { METALLB } from './metallb.ts';
import { OPENELB } from './openelb.ts';
import type { Project } from './project.ts';
import { PURELB } from './purelb.ts';
import { lastOfEach, MAX_INPUT_BYTES, MAX_OBJECTS, parseDocuments, resourcesIn } from './read.ts';
import { renderConfigMap, renderTables } from './toml.ts';
import type { Resource, Tables } from './types.ts';

const PROJECTS: Readonly<Record<string, Project>> = {
  metallb: METALLB,
  purelb: PURELB,
  openelb: OPENELB,
  'kube-vip': KUBE_VIP,
  cilium: CILIUM,
};

/** Limits the warnings that are printed; the rest are counted. */
const MAX_LEFTOVERS = 1_000;

/** `lbctl import`: prints TOML, or a ConfigMap, to standard output, and a warning for each unsupported field to standard error. */
export async function importFiles(
  name: string,
  files: readonly string[],
  asConfigMap: boolean,
  io: CliIo,
): Promise<void> {
  const project = PROJECTS[name];
  assert(project !== undefined, `${name} is a project that lbctl names`);
  const leftovers = new Leftovers();
  const resources: Resource[] = [];
  let bytesLeft = MAX_INPUT_BYTES;
  for (const file of files) {
    const bytes = await readResources(file, bytesLeft);
    bytesLeft -= bytes.length;
    resources.push(...resourcesIn(documentsOf(bytes, inputName(file)), inputName(file), leftovers));
  }
  if (resources.length > MAX_OBJECTS)
    throw refusal(`expected at most ${MAX_OBJECTS} objects, got ${resources.length}`);
  const last = new Set(lastOfEach(resources));
  for (const resource of resources.filter((each) => !last.has(each)))
    leftovers.add(
      titleOf(resource),
      '',
      'appears more than once in the input; only the last one is imported',
    );
  const tables = convert(project, [...last], leftovers);
  io.err(renderLeftovers(leftovers.all()));
  if (tables.pool.length === 0 && tables.bgp === undefined) {
    const kinds = project.types.map((type) => type.replace(/^.*\//, '')).join(', ');
    throw refusal(`expected a pool or a BGP peer in resources of ${project.title} (${kinds}), got none`);
  }
  io.out((asConfigMap ? renderConfigMap : renderTables)(project.title, tables));
}

/** Converts a project's resources to lbd's tables. Pure. */
export function convert(project: Project, resources: readonly Resource[], leftovers: Leftovers): Tables {
  const tables = project.convert(resources, leftovers);
  const others = Map.groupBy(
    resources.filter((resource) => resource.type !== 'Node' && !leftovers.wasRead(resource)),
    ({ type }) => type,
  );
  for (const [type, { length }] of others) {
    leftovers.add(
      type,
      '',
      `${plural(length, 'object')} of this kind ${length === 1 ? 'is' : 'are'} not imported`,
    );
  }
  return acceptedTables({ ...tables, pool: separatePools(tables.pool, leftovers) }, leftovers);
}

/** Formats the warnings, one per line. */
export function renderLeftovers(leftovers: readonly Leftover[]): string {
  const lines = leftovers.slice(0, MAX_LEFTOVERS).map(({ resource, field, text }) => {
    return printable([resource, ...(field === '' ? [] : [field]), text].join(': '));
  });
  const rest = leftovers.length - lines.length;
  return [...lines, ...(rest > 0 ? [`${rest} more are not shown`] : [])].map((line) => `${line}\n`).join('');
}

async function readResources(file: string, mostBytes: number): Promise<Buffer> {
  let bytes: Buffer;
  try {
    bytes = await readInput(file, mostBytes);
  } catch (error) {
    throw refusal(`${inputName(file)}: expected a file of resources, got ${errorText(error)}`);
  }
  if (bytes.length <= mostBytes) return bytes;
  throw refusal(`${inputName(file)}: expected at most ${MAX_INPUT_BYTES >> 20} MiB in all files, got more`);
}

function documentsOf(bytes: Buffer, name: string): readonly unknown[] {
  const text = decodeText(bytes);
  if (text === undefined) throw refusal(`${name}: expected text in UTF-8 or UTF-16, got another encoding`);
  const documents = parseDocuments(text);
  if (documents.ok) return documents.value;
  throw refusal(`${name}: ${documents.error}`);
}

function refusal(message: string): LbdError {
  return new LbdError('cli.import-failed', message);
}
