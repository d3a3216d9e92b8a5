import type { Resource, Tables } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

/** A load balancer whose configuration `lbctl import` can convert. */
export type Project = {
  readonly title: string;
  /** The resource types that define its pools, BGP peers and interfaces. */
  readonly types: readonly string[];
  /** Converts this load balancer's resources to the TOML tables of an lbd configuration. Records unsupported settings in `warnings`. */
  readonly convert: (resources: readonly Resource[], warnings: ImportWarnings) => Tables;
};
