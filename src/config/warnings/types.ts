import type { Locations } from '../pools.ts';
import type { KeyPath } from '../problem.ts';
import type { ConfigDocument } from '../schema/schema.ts';

export type Warning = { readonly path: KeyPath; readonly message: string };

export type WarningContext = Locations & {
  /** `host.name`, or the system's host name. */
  readonly hostName: string;
  /** A ConfigMap that was not read yet may add tables, and may refer to those that are here. */
  readonly isPartial: boolean;
  /** False when a ConfigMap is checked alone. Some tables, such as [gossip], are only in a host's files. */
  readonly hasHostFile: boolean;
  /** The document without its defaults. */
  readonly written: unknown;
};

/** One check of a document whose values all have the right form. */
export type WarningCheck = (document: ConfigDocument, context: WarningContext) => readonly Warning[];

export function warnIf(isDue: boolean, path: KeyPath, message: string): readonly Warning[] {
  return isDue ? [{ path, message }] : [];
}
