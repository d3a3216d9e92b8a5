import type { Prefix } from '../../lib/ip.ts';
import { NO_POOLS } from '../misreadings.ts';
import type { KeyLocator } from '../pools.ts';
import type { KeyPath } from '../problem.ts';
import type { ConfigDocument } from '../schema/schema.ts';

export type Warning = {
  readonly path: KeyPath;
  readonly message: string;
  /** Makes this a misreading, which is an error (`misreadings.ts`): the pools that the text may have been meant to restrict. */
  readonly suspends?: readonly string[] | undefined;
};

/** Whether something is a misreading depends only on the text, so that CI, a booting host and a running one agree. */
export type WarningContext = KeyLocator & {
  /** `host.name`, or the system's host name. It decides no error. */
  readonly hostName: string;
  /** `host.name`, if the text sets it. */
  readonly writtenHostName?: string | undefined;
  /** The subnets of the host, as far as they are known. They decide no error, only warnings and which pools an error spares. */
  readonly hostSubnets?: (() => readonly Prefix[]) | undefined;
  /** True if the configuration names a ConfigMap that has not been read yet, and that may add tables or refer to existing ones. */
  readonly lacksConfigMap: boolean;
  /** False when a ConfigMap is checked without a host's files, so that host-only tables such as `[gossip]` are always absent. */
  readonly hasHostFile: boolean;
  readonly fileOf: (path: KeyPath) => string;
  /** The document as the user wrote it, without defaults. */
  readonly rawDocument: unknown;
  /** The value at `path` as it is written, if TOML reads it as a float. */
  readonly floatAt: (path: KeyPath) => string | undefined;
};

/** Finds one kind of warning in a document that has passed validation. */
export type WarningCheck = (document: ConfigDocument, context: WarningContext) => readonly Warning[];

export function warnIf(condition: boolean, path: KeyPath, message: string): readonly Warning[] {
  return condition ? [{ path, message }] : [];
}

export function misreadIf(
  condition: boolean,
  path: KeyPath,
  message: string,
  suspends = NO_POOLS,
): readonly Warning[] {
  return condition ? [{ path, message, suspends }] : [];
}
