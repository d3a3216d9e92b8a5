import { type Ip, parseIp } from '../../lib/ip.ts';
import type { Labels, Resource } from './types.ts';

/** A warning about an imported field that lbd has no equivalent for, or whose equivalent behaves differently. */
export type ImportWarning = {
  /** The resource's kind and name, as in `BGPPeer tor`. */
  readonly resource: string;
  /** The field's path in the resource; empty if the warning is about the whole resource. */
  readonly field: string;
  readonly text: string;
  /**
   * A `note` cannot cost traffic. A `warning` may. An `alert` is a warning about the whole cluster, which no limit hides. An `error` is
   * text that cannot mean what the import would make of it, so nothing is imported.
   */
  readonly severity: 'note' | 'warning' | 'alert' | 'error';
};

/** A prefix as it is written, with host bits. */
type WrittenPrefix = { readonly ip: Ip; readonly length: number };

const NO_EQUIVALENT = 'lbd has no equivalent';
const UNKNOWN_FIELD = 'lbctl import does not know this field';
/** The warning's reason when the import disables a pool, peer or advertisement that has an unknown or unsupported field. */
export const UNSUPPORTED_FIELD_REASON = 'a field that is not imported may restrict it';

/** Collects the warnings of `lbctl import`. Also warns about every input field that the conversion never reads, as unknown. */
export class ImportWarnings {
  readonly #warnings = new Map<string, ImportWarning>();
  readonly #fieldReaders: FieldReader[] = [];
  readonly #readResources = new Set<Resource>();
  /** The paths of the fields for which lbd needs no setting, by resource. */
  readonly #needless = new Map<string, Set<string>>();
  /** The result becomes Helm values, which can express more than TOML and need other advice. */
  readonly isForHelm: boolean;
  /** `reportHostBits()` judges these once the Nodes and peers are known. */
  readonly prefixesWithHostBits: (WrittenPrefix & { readonly fields: FieldReader; readonly key: string })[] =
    [];

  constructor(isForHelm = false) {
    this.isForHelm = isForHelm;
  }

  /** Records a warning. This is the default for anything that the import drops or changes. Duplicates are reported once. */
  add(resource: string, field: string, text: string): void {
    this.#record({ resource, field, text, severity: 'warning' });
  }

  /** Records a difference that is known to cost no traffic, even if the user ignores it. */
  note(resource: string, field: string, text: string): void {
    this.#record({ resource, field, text, severity: 'note' });
  }

  /** Records a warning about an outage of the whole cluster. */
  alert(resource: string, field: string, text: string): void {
    this.#record({ resource, field, text, severity: 'alert' });
  }

  /** Records a mistake in the input. The conversion goes on, so that one run finds all of them. */
  error(resource: string, field: string, text: string): void {
    this.#record({ resource, field, text, severity: 'error' });
  }

  errors(): readonly ImportWarning[] {
    return [...this.#warnings.values()].filter(({ severity }) => severity === 'error');
  }

  #record(warning: ImportWarning): void {
    const text = this.isForHelm ? inHelmSyntax(warning.text) : warning.text;
    this.#warnings.set(JSON.stringify([warning.resource, warning.field, text]), { ...warning, text });
  }

  /** Records a field for which lbd needs no setting. Those of a resource are reported in one line. */
  addNeedless(resource: string, field: string): void {
    this.#needless.set(resource, (this.#needless.get(resource) ?? new Set<string>()).add(field));
  }

  markRead(resource: Resource): void {
    this.#readResources.add(resource);
  }

  wasRead(resource: Resource): boolean {
    return this.#readResources.has(resource);
  }

  specOf(resource: Resource): FieldReader {
    this.markRead(resource);
    const object = this.fieldsOf(resource.body, titleOf(resource), '');
    object.markRead('apiVersion', 'kind', 'metadata', 'status');
    return object.table('spec');
  }

  /** Returns a reader for the YAML mapping `value`, found at `path` in the resource. Any other value is treated as an empty mapping. */
  fieldsOf(
    value: unknown,
    resource: string,
    path: string,
    spelling = unchangedSpelling,
    parent?: FieldReader,
  ): FieldReader {
    const fields = new FieldReader(value, { resource, path, warnings: this, spelling, parent });
    this.#fieldReaders.push(fields);
    return fields;
  }

  /** Returns all warnings, grouped by resource. Call this once, after the conversion. */
  all(): readonly ImportWarning[] {
    for (const fields of this.#fieldReaders)
      for (const field of fields.unreadPaths()) this.add(fields.resource, field, UNKNOWN_FIELD);
    for (const [resource, fields] of this.#needless)
      this.note(resource, '', `not imported, because lbd needs no such setting: ${[...fields].join(', ')}`);
    const byResource = Map.groupBy(this.#warnings.values(), ({ resource }) => resource);
    const resources = new Set([...this.#fieldReaders.map(({ resource }) => resource), ...byResource.keys()]);
    return [...resources].flatMap((resource) => byResource.get(resource) ?? []);
  }
}

/** Rewrites the TOML in advice, so that it can be copied into Helm values. */
function inHelmSyntax(text: string): string {
  return text.replaceAll(/(?<=\w) = /g, ': ').replaceAll(/(?<= )\[\[?([a-z][a-z_.]*)\]\]?/g, 'config.$1');
}

/** Formats a resource's kind and name, as in `BGPPeer tor`. */
export function titleOf({ type, name }: Resource): string {
  return `${type.replace(/^.*\//, '')} ${name}`;
}

/** Maps a field name to its spelling in an older format, such as `peerPort` to `peer-port`. */
export type Spelling = (key: string) => string;

const unchangedSpelling: Spelling = (key) => key;

type FieldLocation = {
  readonly resource: string;
  readonly path: string;
  readonly warnings: ImportWarnings;
  readonly spelling: Spelling;
  readonly parent: FieldReader | undefined;
};

/**
 * Reads one YAML mapping of an imported resource, and tracks which fields were read. A value of the wrong type is an error, is
 * treated as absent, and makes `isSafeToImport()` false. Messages quote no values but IPs and numbers, since others may be secrets.
 */
export class FieldReader {
  readonly #mapping: Readonly<Record<string, unknown>>;
  readonly #location: FieldLocation;
  readonly #readKeys = new Set<string>();
  /** The readers of nested mappings. They are cached, because each reader remembers which of its fields were read. */
  readonly #childReaders = new Map<string, FieldReader>();
  #hasRejectedField = false;
  #isSkipped = false;

  constructor(value: unknown, location: FieldLocation) {
    this.#mapping = isMapping(value) ? value : {};
    this.#location = location;
    if (isMapping(value) || value === undefined) return;
    this.#hasRejectedField = true;
    location.warnings.error(location.resource, location.path, 'expected a mapping');
  }

  get resource(): string {
    return this.#location.resource;
  }

  get isForHelm(): boolean {
    return this.#location.warnings.isForHelm;
  }

  has(key: string): boolean {
    return !isEmpty(this.#readField(key));
  }

  /** True if the field is present, even if empty. An empty selector matches everything, while a missing one may match nothing. */
  isSet(key: string): boolean {
    const value = this.#readField(key);
    return value !== undefined && value !== null;
  }

  /** Reads a string. Accepts numbers and booleans too, because YAML parses unquoted strings as those. */
  text(key: string): string | undefined {
    const value = this.#readField(key);
    if (isEmpty(value)) return undefined;
    if (typeof value !== 'object') return String(value).trim();
    return this.#rejectType(key, 'a string');
  }

  /** True if the field is `true`, `yes` or `on`, as in Kubernetes. */
  flag(key: string): boolean {
    return this.#readBoolean(key) === true;
  }

  /** True if the field is explicitly false, not merely absent. */
  isOff(key: string): boolean {
    return this.#readBoolean(key) === false;
  }

  number(key: string, min: number, max: number): number | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    const value = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN;
    return value >= min && value <= max ? value : this.#rejectType(key, `a number from ${min} to ${max}`);
  }

  /** Reads an IP address without a prefix length or zone. */
  address(key: string): string | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    return parseIp(text) ?? this.#rejectType(key, 'an address');
  }

  texts(key: string): readonly string[] {
    return this.#list(key).flatMap((value, index) => {
      if (typeof value !== 'object') return [String(value).trim()];
      this.rejectInvalid(`${key}[${index}]`, 'expected a string');
      return [];
    });
  }

  labels(key: string): Labels {
    const value = this.#readField(key);
    const labels = labelsOf(value);
    const isComplete = isMapping(value) && Object.keys(value).length === Object.keys(labels).length;
    if (this.isSet(key) && !isComplete) this.#rejectType(key, 'a mapping of names to strings');
    return labels;
  }

  /** Reads a reference to another object: its name, or a mapping with `name`. */
  reference(key: string): Labels {
    const value = this.#readField(key);
    return labelsOf(isMapping(value) ? value : { name: value ?? '' });
  }

  table(key: string): FieldReader {
    return this.#fieldsAt(this.#spelledKey(key), this.#readField(key) ?? undefined);
  }

  tables(key: string): readonly FieldReader[] {
    return this.#list(key).map((value, index) => this.#fieldsAt(`${this.#spelledKey(key)}[${index}]`, value));
  }

  /** Drops fields for which lbd needs no setting, and reports those that are set. */
  ignore(...keys: readonly string[]): void {
    for (const key of keys.filter((each) => this.has(each)))
      this.#location.warnings.addNeedless(this.resource, this.#pathOf(this.#spelledKey(key)));
  }

  /** Marks fields as read without a report. Use it only for fields that are not settings, or that other code converts. */
  markRead(...keys: readonly string[]): void {
    for (const key of keys) this.#readField(key);
  }

  markHostBits(key: string, prefix: WrittenPrefix): void {
    this.#location.warnings.prefixesWithHostBits.push({ ...prefix, fields: this, key });
  }

  /** Warns that lbd has no equivalent, for each of these fields that is set. The mapping is still imported. */
  warnIfSet(...keys: readonly string[]): void {
    for (const key of keys) if (this.has(key)) this.warn(key, NO_EQUIVALENT);
  }

  /** Like `warnIfSet()`, for fields whose loss is known to cost no traffic. */
  noteIfSet(...keys: readonly string[]): void {
    for (const key of keys) if (this.has(key)) this.note(key, NO_EQUIVALENT);
  }

  /** Rejects each of these unsupported fields that is set. Use it for fields that could expose more VIPs or routes if ignored. */
  rejectIfSet(...keys: readonly string[]): void {
    for (const key of keys) if (this.has(key)) this.reject(key, NO_EQUIVALENT);
  }

  /** Warns about a field that is unsafe to ignore. The import then disables the pool, peer or advertisement that has the field. */
  reject(key: string, text: string): void {
    this.warn(key, text);
    this.#hasRejectedField = true;
  }

  /** Reports a mistake in a field, which fails the import. */
  error(key: string, text: string): void {
    this.#readField(key);
    this.#location.warnings.error(this.resource, this.#pathOf(this.#spelledKey(key)), text);
  }

  /** Like `error()`, for a field whose value is unusable. The rest of the conversion then does not rely on the mapping. */
  rejectInvalid(key: string, text: string): void {
    this.error(key, text);
    this.#hasRejectedField = true;
  }

  /** True if neither this mapping nor a nested one has an unknown or rejected field. Call it after reading all fields. */
  isFullyParsed(): boolean {
    return (
      this.#isSkipped ||
      (this.#hasOnlyKnownFields() && [...this.#childReaders.values()].every((child) => child.isFullyParsed()))
    );
  }

  /** True if this YAML mapping is safe to import. An unknown or rejected field in it, its children or its ancestors makes it unsafe. */
  isSafeToImport(): boolean {
    for (let outer = this.#location.parent; outer !== undefined; outer = outer.#location.parent)
      if (!outer.#hasOnlyKnownFields()) return false;
    return this.isFullyParsed();
  }

  /** Warns that a field is not imported, or that it behaves differently in lbd. */
  warn(key: string, text: string): void {
    this.#readField(key);
    this.#location.warnings.add(this.resource, this.#pathOf(this.#spelledKey(key)), text);
  }

  /** Reports a difference that is known to cost no traffic. */
  note(key: string, text: string): void {
    this.#readField(key);
    this.#location.warnings.note(this.resource, this.#pathOf(this.#spelledKey(key)), text);
  }

  /** Like `skip()`, for a mapping that carried no traffic in the old load balancer either. */
  skipUnused(key: string, text: string): void {
    this.note(key, text);
    this.#isSkipped = true;
  }

  /** Warns that the whole mapping is skipped, and suppresses warnings about its unread fields. */
  skip(key: string, text: string): void {
    this.warn(key, text);
    this.#isSkipped = true;
  }

  /** Returns the paths of the fields that were never read. Includes those set to `false` or `{}`, whose meaning is unknown too. */
  unreadPaths(): readonly string[] {
    if (this.#isSkipped) return [];
    const unreadKeys = Object.keys(this.#mapping).filter(
      (key) => !this.#readKeys.has(key) && this.#mapping[key] !== null,
    );
    return unreadKeys.map((key) => this.#pathOf(key));
  }

  #hasOnlyKnownFields(): boolean {
    return !this.#hasRejectedField && this.unreadPaths().length === 0;
  }

  #readBoolean(key: string): boolean | undefined {
    const value = this.#readField(key) ?? '';
    const text = typeof value === 'object' ? undefined : String(value).trim();
    if (text === '') return undefined;
    if (/^(?:true|yes|on)$/i.test(text ?? '')) return true;
    return /^(?:false|no|off)$/i.test(text ?? '') ? false : this.#rejectType(key, 'true or false');
  }

  #readField(key: string): unknown {
    const name = this.#spelledKey(key);
    this.#readKeys.add(name);
    return Object.hasOwn(this.#mapping, name) ? this.#mapping[name] : undefined;
  }

  #spelledKey(key: string): string {
    return this.#location.spelling(key);
  }

  #list(key: string): readonly unknown[] {
    const value = this.#readField(key);
    if (!this.isSet(key)) return [];
    return Array.isArray(value) ? value : (this.#rejectType(key, 'a list') ?? []);
  }

  #rejectType(key: string, expected: string): undefined {
    this.rejectInvalid(key, `expected ${expected}`);
    return undefined;
  }

  #fieldsAt(name: string, value: unknown): FieldReader {
    const { warnings, spelling } = this.#location;
    const cached = this.#childReaders.get(name);
    const fields = cached ?? warnings.fieldsOf(value, this.resource, this.#pathOf(name), spelling, this);
    this.#childReaders.set(name, fields);
    return fields;
  }

  #pathOf(name: string): string {
    return this.#location.path === '' ? name : `${this.#location.path}.${name}`;
  }
}

export function isMapping(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Returns the value at `path` in nested mappings; undefined if there is none. */
export function valueAt(root: unknown, path: readonly string[]): unknown {
  return path.reduce((value, name) => (isMapping(value) ? value[name] : undefined), root);
}

export function labelsOf(value: unknown): Labels {
  if (!isMapping(value)) return {};
  const texts = Object.entries(value).filter(([, text]) => typeof text !== 'object');
  return Object.fromEntries(texts.map(([key, text]) => [key, String(text)]));
}

/** True for `null`, `""`, `false`, 0 and empty collections. Kubernetes treats these as absent, but may print them as defaults. */
function isEmpty(value: unknown): boolean {
  if (value === undefined || value === null || value === '' || value === false || value === 0) return true;
  if (typeof value !== 'object') return false;
  return Array.isArray(value) ? value.length === 0 : Object.keys(value).length === 0;
}
