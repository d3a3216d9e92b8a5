import { configMapTitle } from '../../../config/config-map.ts';
import {
  type ConfigMapText,
  type LoadedFiles,
  type LoadedWithTexts,
  loadConfig,
  revisionOf,
  withConfigMap,
} from '../../../config/io/load.ts';
import type { Config, ConfigProblem } from '../../../config/types.ts';
import { type SavedState, savedConfigMap, savedState } from '../../../kube/io/config-map-file.ts';
import { fetchConfigMap } from '../../../kube/io/fetch-config-map.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { missingEntryText } from './entries.ts';

/**
 * This host's configuration: the text of the ConfigMap that its files name, followed by the files. The files must be valid alone,
 * because a new host may start before it can read the ConfigMap.
 *
 * Each ConfigMap text is validated together with the files, and applied or rejected as a whole. After a rejection the last good text
 * stays in use. A reload retries the rejected text, because changed files may make it valid.
 */

/** How long the first start waits for the ConfigMap. Later starts use the saved text. */
const FIRST_READ_MS = 3_000;

type Loaded = Result<LoadedWithTexts, readonly ConfigProblem[]>;

export type Refusal = {
  /** Undefined if the ConfigMap has no `lbd.toml` entry. */
  readonly text: string | undefined;
  readonly problems: readonly ConfigProblem[];
};

/** Loads the files and the saved ConfigMap text, as lbd would at a start without the API server. */
export function loadHostConfig(file: string): Loaded {
  const files = loadConfig(file);
  const saved = files.ok ? savedFor(files.value.config) : undefined;
  return files.ok && saved !== undefined ? withConfigMap(files.value, saved) : files;
}

/** The ConfigMap text that this host last applied. Undefined if none is saved or the files name no ConfigMap. */
export function savedFor({ kubernetes, state }: Config): ConfigMapText | undefined {
  const { configMap: name, kubeconfig: path, context } = kubernetes;
  return name === undefined ? undefined : savedConfigMap(state.directory, name, { path, context });
}

/** Loads the configuration at startup. Never rejects. */
export async function openConfig(file: string): Promise<Result<ConfigSource, readonly ConfigProblem[]>> {
  const files = loadConfig(file);
  if (!files.ok) return files;
  const { config } = files.value;
  const { configMap: name, kubeconfig: path, context } = config.kubernetes;
  if (name === undefined) return ok(new ConfigSource(file, files.value));
  const saved = savedState(config.state.directory, name, { path, context });
  const source = new ConfigSource(file, files.value, saved);
  const started = saved.text === undefined ? undefined : source.offer(saved.text);
  // A host that rolled back its first revision runs with its files alone.
  if (started?.ok ?? saved.skipped !== undefined) return ok(source);
  // This is the first start, or the files have changed and are invalid with the saved text.
  const present = await fetchConfigMap(config.kubernetes, config.state.directory, FIRST_READ_MS);
  const tried = present.ok ? source.offer(present.value.text, present.value.ignored) : undefined;
  return tried?.ok === true || started === undefined ? ok(source) : started;
}

export class ConfigSource {
  /** The ConfigMap, as `namespace/name`. Changing it in the files requires a restart. */
  readonly configMap: string | undefined;
  /** The ConfigMap state that the previous run saved to disk. */
  readonly saved: SavedState;
  readonly #file: string;
  #files: LoadedWithTexts;
  #loaded: LoadedWithTexts;
  /** The configuration before the latest revision, cached so that `preview()` need not parse it again. */
  #previous: LoadedWithTexts | undefined;
  #refusal: Refusal | undefined;

  /** `files` is the parsed content of `file` and its drop-ins. */
  constructor(file: string, files: LoadedWithTexts, saved: SavedState = {}) {
    this.saved = saved;
    this.#file = file;
    this.#files = files;
    this.#loaded = files;
    this.configMap = files.config.kubernetes.configMap;
  }

  /** The configuration in use. */
  get loaded(): LoadedFiles {
    return this.#loaded;
  }

  /** The ConfigMap revision in use, or undefined if there is none. */
  get revision(): string | undefined {
    const { configMap } = this.#loaded;
    return configMap && revisionOf(configMap);
  }

  /** The latest ConfigMap text and its problems, if lbd rejected it. */
  get refusal(): Refusal | undefined {
    return this.#refusal;
  }

  /** Reads the files again. On failure, the current configuration stays in use. */
  reload(): Loaded {
    const files = loadConfig(this.#file);
    if (!files.ok) return files;
    const refused = this.#refusal?.text;
    const retried = refused === undefined ? undefined : this.#join(files.value, refused);
    const joined = retried?.ok === true ? retried : this.#join(files.value, this.#loaded.configMap?.text);
    if (!joined.ok) return joined;
    if (retried?.ok === true) this.#refusal = undefined;
    else if (retried !== undefined) this.#refusal = { text: refused, problems: retried.error };
    this.#files = files.value;
    this.#previous = undefined;
    this.#loaded = joined.value;
    return joined;
  }

  /**
   * Merges the ConfigMap's text with the files and uses the result if it is valid. `text` is undefined if the ConfigMap has only
   * `ignored` entries.
   */
  offer(text: string | undefined, ignored: readonly string[] = []): Loaded {
    const joined = text === undefined ? fail([this.#withoutText(ignored)]) : this.#join(this.#files, text);
    this.#refusal = joined.ok ? undefined : { text, problems: joined.error };
    if (joined.ok) [this.#previous, this.#loaded] = [this.#loaded, joined.value];
    return joined;
  }

  /** The configuration that `text` would produce, without applying it. Undefined means the files alone. */
  preview(text: string | undefined): Loaded {
    const known = [this.#loaded, this.#previous].find((one) => one && one.configMap?.text === text);
    return known === undefined ? this.#join(this.#files, text) : ok(known);
  }

  /** Reverts to an earlier ConfigMap text, unless it is invalid with the current files. */
  revert(text: string | undefined): void {
    const earlier = this.preview(text);
    if (earlier.ok) [this.#previous, this.#loaded] = [this.#loaded, earlier.value];
  }

  #withoutText(ignored: readonly string[]): ConfigProblem {
    const file = configMapTitle(this.configMap ?? '');
    return { severity: 'error', file, line: undefined, key: '', message: missingEntryText(ignored) };
  }

  #join(files: LoadedWithTexts, text: string | undefined): Loaded {
    if (this.configMap === undefined || text === undefined) return ok(files);
    return withConfigMap(files, { name: this.configMap, text });
  }
}
