import type { Leftovers } from './leftovers.ts';
import type { Resource, Tables } from './types.ts';

/** One of the projects that lbd can take over from. */
export type Project = {
  readonly title: string;
  /** The types of resources that tell pools, routers and interfaces. */
  readonly types: readonly string[];
  /** Converts the resources that it knows among these. What has no place in lbd goes to `leftovers`. */
  readonly convert: (resources: readonly Resource[], leftovers: Leftovers) => Tables;
};
