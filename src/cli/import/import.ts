import { errorText, LbdError } from '../../lib/errors.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import type { CliIo } from '../cli-io.ts';
import { inputName, readInput } from '../read-input.ts';
import { plural, printable } from '../render/text.ts';
import { validateTables } from './accepted.ts';
import { removePoolOverlaps } from './addresses.ts';
import { likelySubnets } from './layer2.ts';
import type { Project } from './project.ts';
import { PROJECTS, type ProjectName } from './projects.ts';
import { lastOfEach, MAX_INPUT_BYTES, MAX_OBJECTS, parseDocuments, resourcesIn } from './read.ts';
import { renderConfigMap, renderTables } from './toml.ts';
import type { Resource, Tables } from './types.ts';
import { type ImportWarning, ImportWarnings, titleOf } from './warnings.ts';

const MAX_WARNINGS = 1_000;

/** `lbctl import`: prints TOML, or a ConfigMap, to standard output, and a warning for each unsupported field to standard error. */
export async function importFiles(
  name: ProjectName,
  files: readonly string[],
  asConfigMap: boolean,
  io: CliIo,
): Promise<void> {
  const project = PROJECTS[name];
  const warnings = new ImportWarnings();
  const resources: Resource[] = [];
  let bytesLeft = MAX_INPUT_BYTES;
  for (const file of files) {
    const bytes = await readResources(file, bytesLeft);
    bytesLeft -= bytes.length;
    resources.push(...resourcesIn(documentsOf(bytes, inputName(file)), inputName(file), warnings));
  }
  if (resources.length > MAX_OBJECTS)
    throw importError(`expected at most ${MAX_OBJECTS} objects, got ${resources.length}`);
  const uniqueResources = new Set(lastOfEach(resources));
  for (const resource of resources.filter((each) => !uniqueResources.has(each)))
    warnings.add(titleOf(resource), '', 'appears more than once in the input; only the last one is imported');
  const tables = convert(project, [...uniqueResources], warnings);
  io.err(renderWarnings(warnings.all()));
  if (tables.pool.length === 0 && tables.bgp === undefined) {
    const kinds = project.types.map((type) => type.replace(/^.*\//, '')).join(', ');
    throw importError(`expected a pool or a BGP peer in resources of ${project.title} (${kinds}), got none`);
  }
  io.out((asConfigMap ? renderConfigMap : renderTables)(project.title, tables));
}

/** Converts another load balancer's Kubernetes resources to the TOML tables of an lbd configuration. Pure. */
export function convert(project: Project, resources: readonly Resource[], warnings: ImportWarnings): Tables {
  const tables = project.convert(resources, warnings);
  const unreadByType = Map.groupBy(
    resources.filter((resource) => resource.type !== 'Node' && !warnings.wasRead(resource)),
    ({ type }) => type,
  );
  for (const [type, { length }] of unreadByType) {
    const text = `${plural(length, 'object')} of this kind ${length === 1 ? 'is' : 'are'} not imported`;
    warnings.add(type, '', text);
  }
  const nodeSubnets = likelySubnets(resources.filter(({ type }) => type === 'Node'));
  return validateTables(
    { ...tables, pool: removePoolOverlaps(tables.pool, warnings) },
    nodeSubnets,
    warnings,
  );
}

export function renderWarnings(warnings: readonly ImportWarning[]): string {
  const lines = warnings.slice(0, MAX_WARNINGS).map(({ resource, field, text }) => {
    return printable([resource, ...(field === '' ? [] : [field]), text].join(': '));
  });
  const omittedCount = warnings.length - lines.length;
  return [...lines, ...(omittedCount > 0 ? [`${omittedCount} more are not shown`] : [])]
    .map((line) => `${line}\n`)
    .join('');
}

async function readResources(file: string, maxBytes: number): Promise<Buffer> {
  let bytes: Buffer;
  try {
    bytes = await readInput(file, maxBytes);
  } catch (error) {
    throw importError(`${inputName(file)}: expected a file of resources, got ${errorText(error)}`);
  }
  if (bytes.length <= maxBytes) return bytes;
  throw importError(
    `${inputName(file)}: expected at most ${MAX_INPUT_BYTES >> 20} MiB in all files, got more`,
  );
}

function documentsOf(bytes: Buffer, name: string): readonly unknown[] {
  const text = decodeText(bytes);
  if (text === undefined)
    throw importError(`${name}: expected text in UTF-8 or UTF-16, got another encoding`);
  const documents = parseDocuments(text);
  if (documents.ok) return documents.value;
  throw importError(`${name}: ${documents.error}`);
}

function importError(message: string): LbdError {
  return new LbdError('cli.import-failed', message);
}
