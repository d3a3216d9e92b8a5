import { parseIp } from '../../lib/ip.ts';
import type { Labels, Resource } from './types.ts';

/** A field that lbd has no counterpart for, or whose counterpart behaves differently. */
export type Leftover = {
  /** Kind and name, as in `BGPPeer tor`. */
  readonly resource: string;
  /** Its path in the resource; empty when the text is about the whole resource. */
  readonly field: string;
  readonly text: string;
};

const NO_COUNTERPART = 'lbd has no counterpart';

/** Collects leftovers. Each field that the conversion never reads becomes one. */
export class Leftovers {
  readonly #found = new Map<string, Leftover>();
  readonly #fields: Fields[] = [];

  /** A leftover that is added twice is reported once. */
  add(resource: string, field: string, text: string): void {
    this.#found.set(JSON.stringify([resource, field, text]), { resource, field, text });
  }

  /** The `spec` of a resource. */
  specOf(resource: Resource): Fields {
    const spec = isMapping(resource.body) ? resource.body['spec'] : undefined;
    return this.fieldsOf(spec, titleOf(resource), 'spec');
  }

  /** Reads `value`, which is at `path` in the resource. Without a mapping there, the result has no fields. */
  fieldsOf(value: unknown, resource: string, path: string, spelling?: Spelling): Fields {
    const fields = new Fields(value, { resource, path, leftovers: this, spelling: spelling ?? asWritten });
    this.#fields.push(fields);
    return fields;
  }

  /** Returns all leftovers, those of one resource together. Call this once, after the conversion. */
  all(): readonly Leftover[] {
    for (const fields of this.#fields) {
      for (const field of fields.unread()) this.add(fields.resource, field, NO_COUNTERPART);
    }
    const found = Map.groupBy(this.#found.values(), ({ resource }) => resource);
    const resources = new Set([...this.#fields.map(({ resource }) => resource), ...found.keys()]);
    return [...resources].flatMap((resource) => found.get(resource) ?? []);
  }
}

/** Kind and name, as in `BGPPeer tor`. */
export function titleOf({ type, name }: Resource): string {
  return `${type.replace(/^.*\//, '')} ${name}`;
}

/** Turns the name of a field into that of an older configuration, as `peerPort` into `peer-port`. */
export type Spelling = (key: string) => string;

const asWritten: Spelling = (key) => key;

type FieldLocation = {
  readonly resource: string;
  readonly path: string;
  readonly leftovers: Leftovers;
  readonly spelling: Spelling;
};

/**
 * One mapping of a resource. It remembers which fields were read. A value of a wrong type is reported as a leftover and counts
 * as absent. Leftovers quote no value unless it was expected to be an address or a number, because some values are secrets.
 */
export class Fields {
  readonly #values: Readonly<Record<string, unknown>>;
  readonly #place: FieldLocation;
  readonly #read = new Set<string>();
  /** So that each is read as one, however often it is asked for. */
  readonly #inner = new Map<string, Fields>();

  constructor(value: unknown, place: FieldLocation) {
    this.#values = isMapping(value) ? value : {};
    this.#place = place;
  }

  get resource(): string {
    return this.#place.resource;
  }

  /** Whether the field is there and is not empty. */
  has(key: string): boolean {
    return !isEmpty(this.#get(key));
  }

  /** Whether the field is there, also when it is empty: an empty selector selects everything, and none selects nothing. */
  isSet(key: string): boolean {
    const value = this.#get(key);
    return value !== undefined && value !== null;
  }

  /** A text. Numbers and booleans count as texts, because YAML makes them of texts without quotes. */
  text(key: string): string | undefined {
    const value = this.#get(key);
    if (isEmpty(value)) return undefined;
    if (typeof value !== 'object') return String(value).trim();
    return this.#refuse(key, 'a text');
  }

  /** Whether the field is true. As in Kubernetes, `yes` and `on` are true. */
  flag(key: string): boolean {
    return /^(?:true|yes|on)$/i.test(this.text(key) ?? '');
  }

  /** Whether the field is false, and not only absent. */
  isOff(key: string): boolean {
    return /^(?:false|no|off)$/i.test(String(this.#get(key)));
  }

  /** A whole number in these bounds, both included. */
  number(key: string, least: number, most: number): number | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    const value = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN;
    return value >= least && value <= most ? value : this.#refuse(key, `a number from ${least} to ${most}`);
  }

  /** An address, without prefix length or interface. */
  address(key: string): string | undefined {
    const text = this.text(key);
    if (text === undefined) return undefined;
    return parseIp(text) ?? this.#refuse(key, 'an address');
  }

  /** A list of texts. */
  texts(key: string): readonly string[] {
    return this.#list(key).flatMap((value, index) => {
      if (typeof value !== 'object') return [String(value).trim()];
      this.leave(`${key}[${index}]`, 'expected a text');
      return [];
    });
  }

  /** A mapping of names to texts. */
  labels(key: string): Labels {
    const value = this.#get(key);
    return isMapping(value) ? labelsOf(value) : {};
  }

  table(key: string): Fields {
    const value = this.#get(key);
    if (!isEmpty(value) && !isMapping(value)) this.#refuse(key, 'a mapping');
    return this.#fieldsAt(this.#spelled(key), value);
  }

  tables(key: string): readonly Fields[] {
    return this.#list(key).map((value, index) => this.#fieldsAt(`${this.#spelled(key)}[${index}]`, value));
  }

  /** Marks fields for which lbd needs no setting, because it always behaves so. */
  ignore(...keys: readonly string[]): void {
    for (const key of keys) this.#get(key);
  }

  /** Reports why a field is left over, or what is different in lbd. */
  leave(key: string, text: string): void {
    this.#get(key);
    this.#place.leftovers.add(this.resource, this.#pathOf(this.#spelled(key)), text);
  }

  /** Reports why the whole mapping is left out. Its other fields are not reported. */
  leaveOut(key: string, text: string): void {
    this.leave(key, text);
    for (const name of Object.keys(this.#values)) this.#read.add(name);
  }

  /** The paths of fields that are set and were not read. */
  unread(): readonly string[] {
    const left = Object.keys(this.#values).filter(
      (key) => !this.#read.has(key) && !isEmpty(this.#values[key]),
    );
    return left.map((key) => this.#pathOf(key));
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
    if (isEmpty(value)) return [];
    return Array.isArray(value) ? value : (this.#refuse(key, 'a list') ?? []);
  }

  #refuse(key: string, expected: string): undefined {
    this.leave(key, `expected ${expected}`);
    return undefined;
  }

  #fieldsAt(name: string, value: unknown): Fields {
    const { leftovers, spelling } = this.#place;
    const known = this.#inner.get(name);
    const fields = known ?? leftovers.fieldsOf(value, this.resource, this.#pathOf(name), spelling);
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

/** Kubernetes treats empty values as absent ones, and prints defaults such as `false`. */
function isEmpty(value: unknown): boolean {
  if (value === undefined || value === null || value === '' || value === false || value === 0) return true;
  if (typeof value !== 'object') return false;
  return Array.isArray(value) ? value.length === 0 : Object.keys(value).length === 0;
}
