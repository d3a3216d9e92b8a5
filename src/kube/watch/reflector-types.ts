/** State, events and effects of the reflector machine; what they mean is in `reflector.ts`. */

import type { EventName } from '../../lib/log/log-events.ts';
import type { Instant } from '../../lib/time.ts';
import type { ApiFailure } from '../api-failure.ts';
import type { Item } from '../objects.ts';
import type { ReflectorStatus } from '../types.ts';
import type { DoubtRule, HoldingsOf, ObjectStore } from './object-store.ts';

export type ReflectorConfig<Value> = {
  readonly resource: ReflectorStatus['resource'];
  /** Which incomplete lists to doubt before lbd removes addresses because of them. */
  readonly doubts: DoubtRule;
  readonly holdingsOf?: HoldingsOf<Value>;
  /** How many objects to ask for at once, where they are large. Default: `PAGE_LIMIT`. */
  readonly pageLimit?: number;
};

export type ReflectorPhase<Value> =
  | { readonly kind: 'idle' | 'stopped' }
  | {
      readonly kind: 'listing';
      readonly since: Instant;
      readonly items: Map<string, Item<Value>>;
      /** The resourceVersion of the first page; all pages of a list have the same. */
      readonly resourceVersion: string | undefined;
      /** Where the page begins that was asked for last; undefined for the first. */
      readonly continueToken: string | undefined;
      /** Objects that our own writes changed since the list began, with their new version. */
      readonly written: Map<string, string>;
    }
  | {
      readonly kind: 'watching';
      readonly since: Instant;
      readonly overdueAt: Instant;
      /** A change that the verifying watch saw. This watch must bring it by `by`. */
      readonly awaited: { readonly resourceVersion: string; readonly by: Instant } | undefined;
    }
  | {
      readonly kind: 'backing-off';
      readonly until: Instant;
      readonly next: 'list' | 'watch';
      /** The server set the pause (Retry-After). */
      readonly isRetryAfter: boolean;
    };

export type ReflectorState<Value> = {
  readonly config: ReflectorConfig<Value>;
  readonly store: ObjectStore<Value>;
  readonly phase: ReflectorPhase<Value>;
  readonly attempt: number;
  /** Failures in a row; reset by a complete list or a steady watch. */
  readonly failures: number;
  /**
   * Another reflector has already reported once since the last success that the server recovered. Further reports are
   * ignored: otherwise two failing reflectors would shorten each other's pauses for ever.
   */
  readonly isHurried: boolean;
  /** Answers 410 (Gone) in a row without a watch event between them. */
  readonly expirations: number;
  readonly pageLimit: number;
  /** The last list expired between two pages: the next one has a single page. */
  readonly listsWhole: boolean;
  /** Start the next watch from here: the version of the last list, event or bookmark. */
  readonly resourceVersion: string | undefined;
  /** At least one list was completed since start. */
  readonly synced: boolean;
  /** When the last complete list was started. The known objects are no older than this. */
  readonly listedSince: Instant | undefined;
  /** When the last list was started, if the server refused it (401, 403). */
  readonly refusedSince: Instant | undefined;
  /** The last failure was a 403. */
  readonly isForbidden?: boolean;
  readonly relists: number;
  readonly heardAt: Instant | undefined;
  readonly error: string | undefined;
};

export type ReflectorEvent<Value> =
  | { readonly kind: 'started' }
  | {
      readonly kind: 'page-listed';
      readonly attempt: number;
      readonly items: readonly Item<Value>[];
      readonly resourceVersion: string;
      readonly continueToken: string | undefined;
      /** The list shows that the cached objects are of another cluster. */
      readonly isOtherCluster?: boolean;
    }
  | { readonly kind: 'watch-opened'; readonly attempt: number }
  | {
      readonly kind: 'object-changed';
      readonly attempt: number;
      readonly item: Item<Value>;
      readonly deleted: boolean;
    }
  | { readonly kind: 'bookmarked'; readonly attempt: number; readonly resourceVersion: string }
  | { readonly kind: 'watch-closed'; readonly attempt: number }
  | { readonly kind: 'request-failed'; readonly attempt: number; readonly failure: ApiFailure }
  /** A second watch, from the version seen when it was opened, brought a change of this version. */
  | { readonly kind: 'change-verified'; readonly attempt: number; readonly resourceVersion: string }
  | {
      readonly kind: 'version-checked';
      readonly attempt: number;
      readonly resumedFrom: string;
      readonly resourceVersion: string;
    }
  /** The caller needs a list that is no older than now. */
  | { readonly kind: 'list-wanted' }
  /** Another reflector noticed that the server answers again. */
  | { readonly kind: 'server-recovered' }
  | { readonly kind: 'object-written'; readonly item: Item<Value> }
  | { readonly kind: 'deadline-passed' }
  | { readonly kind: 'stopped' };

export type ReflectorEffect =
  | {
      readonly kind: 'list';
      readonly attempt: number;
      readonly limit: number;
      readonly continueToken: string | undefined;
    }
  | {
      readonly kind: 'watch';
      readonly attempt: number;
      readonly resourceVersion: string;
      readonly timeoutMs: number;
    }
  /**
   * Request the collection's version now, in parallel to the watch. After a restore of its data, a server may be behind the
   * version that the watch starts from. It then accepts the watch and stays silent until it has caught up.
   */
  | { readonly kind: 'check-version'; readonly attempt: number; readonly resumedFrom: string }
  | { readonly kind: 'cancel' }
  /** The server answers again after it failed. */
  | { readonly kind: 'recovered' }
  /** The known objects changed, or are complete for the first time. */
  | { readonly kind: 'notify' }
  | {
      readonly kind: 'log';
      readonly level: 'info' | 'warn';
      readonly event: EventName;
      readonly fields: Readonly<Record<string, unknown>>;
    };

export type ReflectorStep<Value> = {
  readonly state: ReflectorState<Value>;
  readonly effects: readonly ReflectorEffect[];
};
