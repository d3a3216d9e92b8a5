/**
 * Loads this host's configuration: the ConfigMap named in its local files, with those files merged on top. The files must be valid
 * alone, because a new host may start before it can read the ConfigMap.
 *
 * Each ConfigMap text is validated together with the files, and accepted or rejected as a whole. After a rejection the last good text
 * stays in use. A reload retries the rejected text, because changed files may make it valid.
 *
 * A change must not bring a misreading (`config/misreadings.ts`), or leave one in the text that it edits. A misreading in another text
 * does not block it. So keys can still be rotated, and the files and the ConfigMap can be fixed one after the other.
 */

import { configMapTitle } from '../../../config/config-map.ts';
import {
  type ConfigMapText,
  type LoadedFiles,
  loadConfig,
  type ParsedFiles,
  revisionOf,
  withConfigMap,
} from '../../../config/io/load.ts';
import { misreadingsOf } from '../../../config/misreadings.ts';
import type { SkippedText } from '../../../config/skipped-files.ts';
import type { Config, ConfigProblem } from '../../../config/types.ts';
import { type SavedState, savedConfigMap, savedState } from '../../../kube/io/config-map-file.ts';
import { fetchConfigMap } from '../../../kube/io/fetch-config-map.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { missingEntryText } from './entries.ts';

/** How long the first start waits for the ConfigMap. Later starts use the saved text. */
const FIRST_READ_TIMEOUT_MS = 3_000;

type LoadResult = Result<ParsedFiles, readonly ConfigProblem[]>;

export type Refusal = {
  /** The rejected ConfigMap text; undefined if the ConfigMap has no `lbd.toml` entry. */
  readonly text: string | undefined;
  /** The ConfigMap's other entries. */
  readonly ignored: readonly SkippedText[];
  readonly problems: readonly ConfigProblem[];
};

/** Loads the files and the saved ConfigMap text, as lbd would at a start without the API server. */
export function loadHostConfig(file: string): LoadResult {
  const files = loadConfig(file);
  const saved = files.ok ? savedConfigMapOf(files.value.config) : undefined;
  return files.ok && saved !== undefined ? withConfigMap(files.value, saved) : files;
}

/** The ConfigMap text that this host last applied. Undefined if none is saved or the files name no ConfigMap. */
export function savedConfigMapOf({ kubernetes, state }: Config): ConfigMapText | undefined {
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
  const withSaved = saved.text === undefined ? undefined : source.tryApply(saved.text);
  // Start without the API server if the saved ConfigMap text is valid. Do the same after a rollback to the local files alone.
  if (withSaved?.ok ?? saved.skipped !== undefined) return ok(source);
  // Fetch the ConfigMap now. Either none is saved yet, or the saved text is invalid with the changed local files.
  const fetched = await fetchConfigMap(config.kubernetes, config.state.directory, FIRST_READ_TIMEOUT_MS);
  const withFetched = fetched.ok ? source.tryApply(fetched.value.text, fetched.value.ignored) : undefined;
  return withFetched?.ok === true || withSaved === undefined ? ok(source) : withSaved;
}

export class ConfigSource {
  /** The ConfigMap, as `namespace/name`. Changing it in the files requires a restart. */
  readonly configMap: string | undefined;
  /** The ConfigMap state that the previous run saved to disk. */
  readonly saved: SavedState;
  readonly #configPath: string;
  #parsedFiles: ParsedFiles;
  #loaded: ParsedFiles;
  /** The configuration before the latest revision, cached so that `preview()` need not parse it again. */
  #previousConfig: ParsedFiles | undefined;
  #refusal: Refusal | undefined;
  /** True until the ConfigMap watch first reports. What it finds may be what the hosts already run with, and is then not a change. */
  #isStarting = true;

  /** `files` is the parsed content of `file` and its drop-ins. */
  constructor(file: string, files: ParsedFiles, saved: SavedState = {}) {
    this.saved = saved;
    this.#configPath = file;
    this.#parsedFiles = files;
    this.#loaded = files;
    this.configMap = files.config.kubernetes.configMap;
  }

  get loaded(): LoadedFiles {
    return this.#loaded;
  }

  get revision(): string | undefined {
    const { configMap } = this.#loaded;
    return configMap && revisionOf(configMap);
  }

  /** The latest ConfigMap text and its problems, if lbd rejected it. */
  get refusal(): Refusal | undefined {
    return this.#refusal;
  }

  /** Reads the files again. On failure, the current configuration stays in use. */
  reload(): LoadResult {
    const files = loadConfig(this.#configPath);
    if (!files.ok) return files;
    const [refusal, current] = [this.#refusal, this.#loaded.configMap];
    const retried =
      refusal?.text === undefined
        ? undefined
        : this.#asChange(this.#merge(files.value, refusal.text, refusal.ignored));
    const merged =
      retried?.ok === true
        ? retried
        : this.#asChange(this.#merge(files.value, current?.text, current?.ignored));
    if (!merged.ok) return merged;
    if (retried?.ok === true) this.#refusal = undefined;
    else if (refusal !== undefined && retried !== undefined)
      this.#refusal = { ...refusal, problems: retried.error };
    this.#parsedFiles = files.value;
    this.#previousConfig = undefined;
    this.#loaded = merged.value;
    return merged;
  }

  /** Applies the ConfigMap's `lbd.toml` (`text`) if it is valid together with the files. `ignored` are the ConfigMap's other entries. */
  tryApply(text: string | undefined, ignored: readonly SkippedText[] = []): LoadResult {
    const parsed =
      text === undefined
        ? fail([this.#missingEntryProblem(ignored)])
        : this.#merge(this.#parsedFiles, text, ignored);
    // A new host has no text yet. A saved text lacks the other entries, so a start learns of those only now.
    const isStart = this.#isStarting && text === (this.#loaded.configMap?.text ?? text);
    const merged = isStart ? parsed : this.#asChange(parsed);
    this.#refusal = merged.ok ? undefined : { text, ignored, problems: merged.error };
    if (merged.ok) [this.#previousConfig, this.#loaded] = [this.#loaded, merged.value];
    return merged;
  }

  /** Call once the watch has found the ConfigMap, or that there is none. Whatever follows is a change. */
  endStart(): void {
    this.#isStarting = false;
  }

  /** Returns the configuration that a ConfigMap text would produce, without applying it. Pass undefined for the local files alone. */
  preview(text: string | undefined): LoadResult {
    const cached = [this.#loaded, this.#previousConfig].find((one) => one && one.configMap?.text === text);
    return cached === undefined ? this.#merge(this.#parsedFiles, text) : ok(cached);
  }

  /** Reverts to an earlier ConfigMap text, unless it is invalid with the current files. */
  revert(text: string | undefined): void {
    const earlier = this.preview(text);
    if (earlier.ok) [this.#previousConfig, this.#loaded] = [this.#loaded, earlier.value];
  }

  #missingEntryProblem(ignored: readonly SkippedText[]): ConfigProblem {
    const file = configMapTitle(this.configMap ?? '');
    return { severity: 'error', file, line: undefined, key: '', message: missingEntryText(ignored) };
  }

  #merge(files: ParsedFiles, text: string | undefined, ignored: readonly SkippedText[] = []): LoadResult {
    if (this.configMap === undefined || text === undefined) return ok(files);
    return withConfigMap(files, { name: this.configMap, text, ignored });
  }

  /** Rejects a configuration with a misreading, unless lbd already runs with that one and its text is unchanged. */
  #asChange(next: LoadResult): LoadResult {
    if (!next.ok) return next;
    const running = misreadingsOf(this.#loaded);
    // A skipped file or entry has no key, so only the message identifies it.
    const isInUse = ({ file, key, message }: ConfigProblem) =>
      running.some(
        (each) => each.file === file && each.key === key && (key !== '' || each.message === message),
      ) && textOf(next.value, file) === textOf(this.#loaded, file);
    const refused = misreadingsOf(next.value).filter((misreading) => !isInUse(misreading));
    return refused.length === 0 ? next : fail(refused);
  }
}

/** The text that problems cite as `file`. Undefined for a file that lbd does not read. */
function textOf({ configMap, texts }: ParsedFiles, file: string): string | undefined {
  if (configMap !== undefined && file === configMapTitle(configMap.name)) return configMap.text;
  return texts.find((each) => each.file === file)?.text;
}
