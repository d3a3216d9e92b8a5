import { parseIp } from '../../lib/ip.ts';
import type { Labels, Resource } from './types.ts';

/** A warning about a source field that lbd has no equivalent for, or whose equivalent behaves differently. */
export type Leftover = {
  /** The resource's kind and name, as in `BGPPeer tor`. */
  readonly resource: string;
  /** The field's path in the resource; empty if the warning is about the whole resource. */
  readonly field: string;
  readonly text: string;
};

const NO_COUNTERPART = 'lbd has no equivalent';
const UNKNOWN = 'lbctl import does not know this field';
/** The reason that warnings give for an object whose `isUnderstood()` is false. */
export const NOT_UNDERSTOOD = 'a field that is not imported may restrict it';

/** Collects the warnings of an import. Every field that the conversion never reads also produces one. */
export class Leftovers {
  readonly #found = new Map<string, Leftover>();
  readonly #fields: Fields[] = [];
  readonly #resources = new Set<Resource>();

  /** Records a warning. Duplicates are reported once. */
  add(resource: string, field: string, text: string): void {
    this.#found.set(JSON.stringify([resource, field, text]), { resource, field, text });
  }

  markRead(resource: Resource): void {
    this.#resources.add(resource);
  }

  wasRead(resource: Resource): boolean {
    return this.#resources.has(resource);
  }

  /** Marks a resource as read and returns a reader for its `spec`. */
  specOf(resource: Resource): Fields {
    this.markRead(resource);
    const object = this.fieldsOf(resource.body, titleOf(resource), '');
    object.ignore('apiVersion', 'kind', 'metadata', 'status');
    return object.table('spec');
  }

  /** Returns a reader for the mapping `value`, found at `path` in the resource. A value that is not a mapping has no fields. */
  fieldsOf(value: unknown, resource: string, path: string, spelling = asWritten, parent?: Fields): Fields {
    const fields = new Fields(value, { resource, path, leftovers: this, spelling, parent });
    this.#fields.push(fields);
    return fields;
  }

  /** Returns all warnings, grouped by resource. Call this once, after the conversion. */
  all(): readonly Leftover[] {
    for (const fields of this.#fields) {
      for (const field of fields.unread()) this.add(fields.resource, field, UNKNOWN);
    }
    const found = Map.groupBy(this.#found.values(), ({ resource }) => resource);
    const resources = new Set([...this.#fields.map(({ resource }) => resource), ...found.keys()]);
    return [...resources].flatMap((resource) => found.get(resource) ?? []);
  }
}

/** Formats a resource's kind and name, as in `BGPPeer tor`. */
export function titleOf({ type, name }: Resource): string {
  return `${type.replace(/^.*\//, '')} ${name}`;
}

/** Maps a field name to its spelling in an older format, such as `peerPort` to `peer-port`. */
export type Spelling = (key: string) => string;

const asWritten: Spelling = (key) => key;

type FieldLocation = {
  readonly resource: string;
  readonly path: string;
  readonly leftovers: Leftovers;
  readonly spelling: Spelling;
  readonly parent: Fields | undefined;
};

/**
 * A reader for one YAML mapping that tracks which fields were read. A value of the wrong type produces a warning, counts as absent,
 * and makes `isUnderstood()` false. Warnings quote only expected IPs and numbers, because other values may be secrets.
 */
export class Fields {
  readonly #values: Readonly<Record<string, unknown>>;
  readonly #place: FieldLocation;
  readonly #read = new Set<string>();
  /** Cached readers of nested mappings, so that repeated access shares one record of the fields read. */
  readonly #inner = new Map<string, Fields>();
  #hasDoubt = false;
  #isLeftOut = false;

  constructor(value: unknown, place: FieldLocation) {
    this.#values = isMapping(value) ? value : {};
    this.#place = place;
    if (isMapping(value) || value === undefined) return;
    this.#hasDoubt = true;
    place.leftovers.add(place.resource, place.path, 'expected a mapping');
  }

  get resource(): string {
    return this.#place.resource;
  }

  /** True if the field is present and not empty. */
  has(key: string): boolean {
    return !isEmpty(this.#get(key));
  }

  /** True if the field is present, even if empty. An empty selector matches everything, while a missing one may match nothing. */
  isSet(key: string): boolean {
    const value = this.#get(key);
    return value !== undefined && value !== null;
  }

  /** Reads a string. Accepts numbers and booleans too, because YAML parses unquoted strings as those. */
  text(key: string): string | undefined {
    const value = this.#get(key);
    if (isEmpty(value)) return undefined;
    if (typeof value !== 'object') return String(value).trim();
    return this.#refuse(key, 'a string');
  }

  /** True if the field is `true`, `yes` or `on`, as in Kubernetes. */
  flag(key: string): boolean {
    return this.#truth(key) === true;
  }

  /** True if the field is explicitly false, not merely absent. */
  isOff(key: string): boolean {
    return this.#truth(key) === false;
  }

  /** Reads an integer within inclusive bounds. */
  number(key: string, least: number, most: number): number | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    const value = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN;
    return value >= least && value <= most ? value : this.#refuse(key, `a number from ${least} to ${most}`);
  }

  /** Reads an IP address without a prefix length or zone. */
  address(key: string): string | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    return parseIp(text) ?? this.#refuse(key, 'an address');
  }

  /** Reads a list of strings. */
  texts(key: string): readonly string[] {
    return this.#list(key).flatMap((value, index) => {
      if (typeof value !== 'object') return [String(value).trim()];
      this.doubt(`${key}[${index}]`, 'expected a string');
      return [];
    });
  }

  /** Reads a string-to-string mapping. */
  labels(key: string): Labels {
    const value = this.#get(key);
    const labels = labelsOf(value);
    const isWhole = isMapping(value) && Object.keys(value).length === Object.keys(labels).length;
    if (this.isSet(key) && !isWhole) this.#refuse(key, 'a mapping of names to strings');
    return labels;
  }

  table(key: string): Fields {
    return this.#fieldsAt(this.#spelled(key), this.#get(key) ?? undefined);
  }

  tables(key: string): readonly Fields[] {
    return this.#list(key).map((value, index) => this.#fieldsAt(`${this.#spelled(key)}[${index}]`, value));
  }

  /** Marks fields as read without a warning, because lbd needs no setting for them. */
  ignore(...keys: readonly string[]): void {
    for (const key of keys) this.#get(key);
  }

  /** Warns about each of these unsupported fields that is set. Use it for fields that are safe to ignore. */
  drop(...keys: readonly string[]): void {
    for (const key of keys) if (this.has(key)) this.leave(key, NO_COUNTERPART);
  }

  /** Rejects each of these unsupported fields that is set. Use it where ignoring a field could expose more VIPs or routes. */
  miss(...keys: readonly string[]): void {
    for (const key of keys) if (this.has(key)) this.doubt(key, NO_COUNTERPART);
  }

  /** Warns about a field and makes `isUnderstood()` false, because ignoring the field could expose more VIPs or routes. */
  doubt(key: string, text: string): void {
    this.leave(key, text);
    this.#hasDoubt = true;
  }

  /** True if neither this mapping nor a nested one has an unknown or rejected field. Call it after reading all fields. */
  isReadable(): boolean {
    return (
      this.#isLeftOut || (this.#isSound() && [...this.#inner.values()].every((inner) => inner.isReadable()))
    );
  }

  /** True if this mapping is fully parsed, and no enclosing mapping has an unknown or rejected field of its own. */
  isUnderstood(): boolean {
    for (let outer = this.#place.parent; outer !== undefined; outer = outer.#place.parent)
      if (!outer.#isSound()) return false;
    return this.isReadable();
  }

  /** Warns that a field is not imported, or that it behaves differently in lbd. */
  leave(key: string, text: string): void {
    this.#get(key);
    this.#place.leftovers.add(this.resource, this.#pathOf(this.#spelled(key)), text);
  }

  /** Warns that the whole mapping is skipped, and suppresses warnings about its unread fields. */
  leaveOut(key: string, text: string): void {
    this.leave(key, text);
    this.#isLeftOut = true;
  }

  /** Returns the paths of unread fields. Even `false` and `{}` count, because in an unknown field they could mean anything. */
  unread(): readonly string[] {
    if (this.#isLeftOut) return [];
    const left = Object.keys(this.#values).filter(
      (key) => !this.#read.has(key) && this.#values[key] !== null,
    );
    return left.map((key) => this.#pathOf(key));
  }

  #isSound(): boolean {
    return !this.#hasDoubt && this.unread().length === 0;
  }

  #truth(key: string): boolean | undefined {
    const value = this.#get(key) ?? '';
    const text = typeof value === 'object' ? undefined : String(value).trim();
    if (text === '') return undefined;
    if (/^(?:true|yes|on)$/i.test(text ?? '')) return true;
    return /^(?:false|no|off)$/i.test(text ?? '') ? false : this.#refuse(key, 'true or false');
  }

  #get(key: string): unknown {
    const name = this.#spelled(key);
    this.#read.add(name);
    return Object.hasOwn(this.#values, name) ? this.#values[name] : undefined;
  }

  #spelled(key: string): string {
    return this.#place.spelling(key);
  }

  #list(key: string): readonly unknown[] {
    const value = this.#get(key);
    if (!this.isSet(key)) return [];
    return Array.isArray(value) ? value : (this.#refuse(key, 'a list') ?? []);
  }

  #refuse(key: string, expected: string): undefined {
    this.doubt(key, `expected ${expected}`);
    return undefined;
  }

  #fieldsAt(name: string, value: unknown): Fields {
    const { leftovers, spelling } = this.#place;
    const known = this.#inner.get(name);
    const fields = known ?? leftovers.fieldsOf(value, this.resource, this.#pathOf(name), spelling, this);
    this.#inner.set(name, fields);
    return fields;
  }

  #pathOf(name: string): string {
    return this.#place.path === '' ? name : `${this.#place.path}.${name}`;
  }
}

export function isMapping(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

export function labelsOf(value: unknown): Labels {
  if (!isMapping(value)) return {};
  const texts = Object.entries(value).filter(([, text]) => typeof text !== 'object');
  return Object.fromEntries(texts.map(([key, text]) => [key, String(text)]));
}

/** True for zero values. Kubernetes treats them as absent, and prints defaults such as `false`. */
function isEmpty(value: unknown): boolean {
  if (value === undefined || value === null || value === '' || value === false || value === 0) return true;
  if (typeof value !== 'object') return false;
  return Array.isArray(value) ? value.length === 0 : Object.keys(value).length === 0;
}
