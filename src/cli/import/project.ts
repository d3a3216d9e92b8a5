import type { Resource, Tables } from './types.ts';
import type { ImportWarnings } from './warnings.ts';
import type { Container } from './workloads.ts';

export type ObjectName = { readonly namespace: string; readonly name: string };

/** A load balancer whose configuration `lbctl import` can convert. */
export type Project = {
  readonly title: string;
  /** The resource types that define its pools, BGP peers and interfaces. */
  readonly types: readonly string[];
  /** Custom resources that change its behaviour but are not converted. They are read from a cluster only to be reported. */
  readonly reportedTypes?: readonly string[];
  /** Recognises its own programs among the containers of a cluster. */
  readonly isOwn: (container: Container) => boolean;
  /** Recognises those that announce the VIPs of Services. Default: all its DaemonSets. */
  readonly isSpeaker?: (container: Container) => boolean;
  /** Whether a flag or variable of its programs is converted, or has no effect on VIPs. All others are reported. */
  readonly handles?: (setting: string, container: Container) => boolean;
  /** False if none of the objects is left that make it announce or advertise VIPs. */
  readonly announces?: (resources: readonly Resource[]) => boolean;
  /** The ConfigMaps that it reads, given its workloads and custom resources. */
  readonly configMaps?: (resources: readonly Resource[]) => readonly ObjectName[];
  /** The ports that it binds on the nodes by default. */
  readonly ports: readonly number[];
  /** Converts this load balancer's resources to the TOML tables of an lbd configuration. Records unsupported settings in `warnings`. */
  readonly convert: (resources: readonly Resource[], warnings: ImportWarnings) => Tables;
};
