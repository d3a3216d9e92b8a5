/** What a benchmark needs from lbd, and from the programs that it is compared with. */

import type { LabHost } from '../test/support/lab/lab-host.ts';

/** Hosts that share the address. */
export type Plane = {
  readonly hosts: readonly LabHost[];
  readonly client: LabHost;
  readonly setConnected: (host: LabHost, isConnected: boolean) => Promise<void>;
  readonly drain: (host: LabHost) => Promise<void>;
  readonly undrain: (host: LabHost) => Promise<void>;
  readonly powerOff: (host: LabHost) => Promise<void>;
  readonly powerOn: (host: LabHost) => Promise<void>;
  /** Resolves when each host can take the address. */
  readonly settled: () => Promise<void>;
  readonly close: () => Promise<void>;
};

/** How a service manager replaces a program. */
export const RESTARTS = ['upgrade', 'restart', 'kill'] as const;
export type Restart = (typeof RESTARTS)[number];

/** Hosts that answer at one address. */
export type SharingHosts = {
  readonly ip: string;
  readonly hosts: readonly LabHost[];
  readonly client: LabHost;
  readonly owner: () => Promise<LabHost>;
  readonly drain: (host: LabHost) => Promise<void>;
  readonly undrain: (host: LabHost) => Promise<void>;
  readonly setConnected: (host: LabHost, isConnected: boolean) => Promise<void>;
  /** For the only host. */
  readonly restart: (host: LabHost, how: Restart) => Promise<void>;
  /** Resolves when each host does its part. */
  readonly settled: () => Promise<void>;
  readonly close: () => Promise<void>;
};
