/**
 * The part of `lbctl setup --config-map` that puts the pools into the ConfigMap and points this host at it.
 *
 * It creates the ConfigMap, then sets `config_map`, and only then deletes the pools from the files. Identical pools in both places do
 * not conflict, so the host has its pools wherever setup stops. An existing ConfigMap is never changed.
 */

import { hostname } from 'node:os';
import { configMapTitle, hasNoValues, identityOf } from '../../config/config-map.ts';
import { type ConfigText, parseConfigFiles } from '../../config/parse.ts';
import { formatProblem } from '../../config/problem.ts';
import type { TomlTable } from '../../config/toml/syntax.ts';
import type { Config, ConfigProblem } from '../../config/types.ts';
import { helmRemedyOf } from '../../daemon/messages/helm-remedy.ts';
import { savedConfigMapOf } from '../../daemon/run/config-map/config-source.ts';
import { missingEntryText } from '../../daemon/run/config-map/entries.ts';
import { ApiError } from '../../kube/io/api-client.ts';
import { getOnce } from '../../kube/io/get-once.ts';
import { CONFIG_KEY, configMapItem } from '../../kube/objects.ts';
import { DEFAULT_CONFIG_MAP, updateRolesCommand } from '../../kube/permissions.ts';
import { resourcePath } from '../../kube/resource-paths.ts';
import type { ConfigMap } from '../../kube/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { tablesOf } from '../invite/host-table.ts';
import { withAdminApi } from './access.ts';
import { configMapKey, poolsOf, splitPools, withConfigMapKey } from './config-edits.ts';
import { type ExistingConfig, RETRY_HINT, writeConfig } from './configuration.ts';
import { ownAccess } from './existing-cluster.ts';
import { type PlannedSteps, type Step, shellQuote } from './steps.ts';

const API_TIMEOUT_MS = 5_000;
const GUIDE = '/usr/share/doc/lbd/config-map.md';
/** `kubectl apply` warns about an object that lacks this annotation. */
const LAST_APPLIED = 'kubectl.kubernetes.io/last-applied-configuration';

export type ConfigMapInputs = {
  readonly existing: Pick<ExistingConfig, 'file' | 'dropIns' | 'config'>;
  /** The drop-in that setup writes for an import. */
  readonly imported: ConfigText | undefined;
  /** The admin kubeconfig. Undefined if lbd's own kubeconfig works. */
  readonly adminKubeconfig: string | undefined;
  /** These two are called only if the ConfigMap has to be created. */
  readonly promptAdminKubeconfig: () => Promise<string>;
  readonly promptPool: () => Promise<string>;
};

/** `cluster` runs before setup's other steps, so that a denied request leaves no files behind. `host` runs after them. */
export type ConfigMapPlan = {
  readonly cluster: PlannedSteps;
  readonly host: PlannedSteps;
  readonly editCommand: string;
};

/** Throws `LbdError` if the ConfigMap cannot be read, or would be invalid together with this host's files. */
export async function planConfigMap(inputs: ConfigMapInputs): Promise<ConfigMapPlan> {
  const { existing, imported, adminKubeconfig } = inputs;
  const { config } = existing;
  const { title } = configMapOf(config);
  const files = [existing.file, ...existing.dropIns].map((file) => ({ file, text: readOrEmpty(file) }));
  if (imported !== undefined) files.push(imported);
  const stored = await readConfigMap(config, adminKubeconfig);
  const [storedText, editCommand] = [stored?.text, editCommandOf(config, stored)];
  // Hosts keep using a ConfigMap that was deleted. A new one with other content would replace their pools and BGP peers.
  const savedText = savedConfigMapOf(config)?.text;
  const text = storedText ?? savedText ?? (joinPools(files) || (await inputs.promptPool()));
  const host = planFiles(existing, files, text, editCommand);
  if (storedText === undefined) {
    const step = createStep(config, text, adminKubeconfig ?? (await inputs.promptAdminKubeconfig()));
    const existingNotes =
      savedText === undefined ? [] : [`the ${title} is missing: using this host's saved copy`];
    return { cluster: { existingNotes, steps: [step] }, host, editCommand };
  }
  const pools = poolsOf(text).map(({ name, addresses = [] }) => `${name} (${[addresses].flat().join(', ')})`);
  const note = `keeping the existing ${title} and using it, with the pools: ${pools.join(', ') || 'none'}`;
  return { cluster: { existingNotes: [note], steps: [] }, host, editCommand };
}

function editCommandOf(config: Config, stored: ConfigMap | undefined): string {
  const { namespace, name } = configMapOf(config);
  return helmRemedyOf(stored) ?? `kubectl -n ${namespace} edit configmap ${name}`;
}

function configMapOf({ kubernetes: { configMap: key = DEFAULT_CONFIG_MAP } }: Config) {
  const [namespace = '', name = ''] = key.split('/');
  return { key, namespace, name, title: configMapTitle(key) };
}

/** Resolves with the ConfigMap, which has a TOML text, or undefined if it does not exist. Using lbd's own kubeconfig proves that lbd may read it. */
async function readConfigMap(
  config: Config,
  adminKubeconfig: string | undefined,
): Promise<ConfigMap | undefined> {
  const { title, ...object } = configMapOf(config);
  const access =
    adminKubeconfig === undefined
      ? ownAccess(config)
      : { path: adminKubeconfig, context: undefined, mayBeExposed: true };
  const target = { ...resourcePath('ConfigMap', object), timeoutMs: API_TIMEOUT_MS };
  const found = await getOnce(access, target, (raw) => configMapItem(raw)?.value);
  if (!found.ok) {
    const remedy = `. If lbd lacks the permission, run: ${updateRolesCommand(config.kubernetes)}`;
    const reason = `cannot read the ${title} with ${access.path}: ${found.error}`;
    throw refusal(adminKubeconfig === undefined ? `${reason}${remedy}` : reason);
  }
  if (found.value === undefined || found.value.text !== undefined) return found.value;
  throw refusal(
    `${title}: ${missingEntryText(found.value.ignored ?? [])}. To fix it, run: ${editCommandOf(config, found.value)}`,
  );
}

function joinPools(files: readonly ConfigText[]): string {
  return files
    .filter(({ text }) => poolsOf(text).length > 0)
    .map((file) => splitOrThrow(file).pools)
    .join('\n');
}

function splitOrThrow({ file, text }: ConfigText) {
  const split = splitPools(text);
  if (split !== undefined) return split;
  throw refusal(`cannot move the pools out of ${file}: write each as a [[pool]] table, or see ${GUIDE}`);
}

/** TOML forbids a `[kubernetes]` header after dotted keys or an inline table of that name. */
function addKeyOrThrow({ file, text }: ConfigText, name: string): string {
  const edited = withConfigMapKey(text, name);
  if (tablesOf(edited) !== undefined) return edited;
  throw refusal(`cannot add config_map to ${file}: write its kubernetes settings as a [kubernetes] table`);
}

type Edit = {
  readonly file: string;
  readonly command: string;
  readonly message: string;
  readonly apply: (text: string) => string;
};

/** Plans the edits of this host's files. A file keeps its pools unless the ConfigMap has all of them. */
function planFiles(
  { file: mainFile, config }: ConfigMapInputs['existing'],
  files: readonly ConfigText[],
  sharedText: string,
  editCommand: string,
): PlannedSteps {
  const { key, title } = configMapOf(config);
  const poolIdentity = (pool: TomlTable) => identityOf(['pool'], pool);
  const sharedPools = new Set(poolsOf(sharedText).map(poolIdentity));
  const isShared = (text: string) => poolsOf(text).every((pool) => sharedPools.has(poolIdentity(pool)));
  const existingNotes: string[] = [];
  const edits: Edit[] = [];
  if (config.kubernetes.configMap === undefined)
    edits.push({
      file: mainFile,
      command: addKeyCommand(mainFile, key),
      message: `${mainFile} now points to the ${title}`,
      apply: (text) => addKeyOrThrow({ file: mainFile, text }, key),
    });
  for (const { file } of files.filter(({ text }) => poolsOf(text).length > 0 && isShared(text)))
    edits.push({
      file,
      command: `# delete the [[pool]] tables from ${file}`,
      message: `deleted the pools from ${file}, because the ConfigMap has them`,
      // The file may have been edited during the prompts.
      apply: (text) => (isShared(text) ? splitOrThrow({ file, text }).rest : changedMeanwhile(file)),
    });
  for (const { file } of files.filter(({ text }) => !isShared(text)))
    existingNotes.push(`keeping the pools in ${file}, because the ConfigMap does not have all of them`);

  const editedFiles = files.map(({ file, text }) => ({
    file,
    text: edits.filter((edit) => edit.file === file).reduce((edited, { apply }) => apply(edited), text),
  }));
  // lbd may start before it can read the ConfigMap, so the files must be valid alone too.
  const shared: ConfigText = { file: title, text: sharedText, isConfigMap: true };
  for (const texts of [[shared, ...files], editedFiles]) {
    const parsed = parseConfigFiles(texts, { hostName: hostname() });
    if (!parsed.ok) throw invalidResult(parsed.error, editCommand);
  }
  return { existingNotes, steps: edits.map(editStep) };
}

function addKeyCommand(file: string, name: string): string {
  const { kubernetes = {} } = tablesOf(readOrEmpty(file)) ?? {};
  return hasNoValues(kubernetes)
    ? `cat >>${file} <<'END'\n[kubernetes]\n${configMapKey(name)}\nEND`
    : `# add to [kubernetes] in ${file}: ${configMapKey(name)}`;
}

function editStep({ file, command, message, apply }: Edit): Step {
  const run = async () => {
    await writeConfig(file, apply(readOrEmpty(file)));
    return message;
  };
  return { command, run };
}

function createStep(config: Config, text: string, adminKubeconfig: string): Step {
  const { namespace, name, title } = configMapOf(config);
  const manifest = {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { namespace, name },
    data: { [CONFIG_KEY]: text },
  };
  const annotations = { [LAST_APPLIED]: JSON.stringify(manifest) };
  const body = { ...manifest, metadata: { ...manifest.metadata, annotations } };
  // A POST fails if the ConfigMap has appeared during the prompts, whereas an apply would overwrite it.
  const request = {
    verb: 'create',
    method: 'POST',
    ...resourcePath('ConfigMap', { namespace }),
    body,
  } as const;
  const run = async () => {
    try {
      await withAdminApi(adminKubeconfig, ({ client }) => client.request(request));
      return `created the ${title}`;
    } catch (thrown) {
      if (!(thrown instanceof ApiError)) throw thrown;
      if (thrown.failure.status === 409) return changedMeanwhile(`the ${title}`);
      throw new LbdError(
        'setup.config-map',
        `cannot create the ${title} with ${adminKubeconfig}: ${errorText(thrown)}`,
      );
    }
  };
  const kubectl = `kubectl --kubeconfig ${shellQuote(adminKubeconfig)} -n ${namespace}`;
  const create = `create configmap ${name} --save-config --from-file=${CONFIG_KEY}=/dev/stdin`;
  return { command: `${kubectl} ${create} <<'END'\n${text.trimEnd()}\nEND`, run };
}

function invalidResult(problems: readonly ConfigProblem[], editCommand: string): LbdError {
  const errors = problems.filter(({ severity }) => severity === 'error').map(formatProblem);
  return refusal(`${errors.join('; ')}. Fix this in the files, or with: ${editCommand}`);
}

function changedMeanwhile(subject: string): never {
  throw new LbdError(
    'setup.config-map',
    `${subject} has changed while setup ran, and was kept: ${RETRY_HINT}`,
  );
}

function refusal(reason: string): LbdError {
  return new LbdError('setup.config-map', `nothing was changed: ${reason}`);
}
