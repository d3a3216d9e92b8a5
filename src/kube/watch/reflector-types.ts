/** The state, events and effects of the reflector. `reflector.ts` has the state table. */

import type { EventName } from '../../lib/log/log-events.ts';
import type { Instant } from '../../lib/time.ts';
import type { ApiFailure } from '../api-failure.ts';
import type { Item } from '../objects.ts';
import type { ReflectorStatus } from '../types.ts';
import type { ConfirmDeletionsRule, ObjectStore, OwnedIpsOf } from './object-store.ts';

export type ReflectorConfig<Value> = {
  readonly resource: ReflectorStatus['resource'];
  /** How many objects a list must lack before lbd distrusts it. The objects then stay cached until a second list lacks them too. */
  readonly relistIfMissing: ConfirmDeletionsRule;
  readonly ownedIpsOf?: OwnedIpsOf<Value>;
  /** Objects in the first page, for large objects. Later pages follow the objects' actual size. Default: `DEFAULT_PAGE_SIZE`. */
  readonly pageLimit?: number;
};

export type ReflectorPhase<Value> =
  | { readonly kind: 'idle' | 'stopped' }
  | {
      readonly kind: 'listing';
      readonly since: Instant;
      readonly items: Map<string, Item<Value>>;
      /** The objects listed so far, with repeated ones, and one for each empty page. */
      readonly count: number;
      /** The resourceVersion of the first page, which all pages of a list share. */
      readonly resourceVersion: string | undefined;
      /** The `continue` token of the last requested page. Undefined for the first page. */
      readonly continueToken: string | undefined;
      /** Objects that lbd itself wrote since the list began, with their new resourceVersion. */
      readonly written: Map<string, string>;
    }
  | {
      readonly kind: 'watching';
      readonly since: Instant;
      readonly overdueAt: Instant;
      /** A change that a short test watch has seen. The main watch must deliver it by `dueAt`, or lbd reopens the main watch. */
      readonly expectedChange: { readonly resourceVersion: string; readonly dueAt: Instant } | undefined;
    }
  | {
      readonly kind: 'backing-off';
      readonly until: Instant;
      readonly next: 'list' | 'watch';
      /** The server set the delay with Retry-After, or its list never ended. Nothing ends such a delay early. */
      readonly isRetryAfter: boolean;
    };

export type ReflectorState<Value> = {
  readonly config: ReflectorConfig<Value>;
  readonly store: ObjectStore<Value>;
  readonly phase: ReflectorPhase<Value>;
  readonly attempt: number;
  /** Consecutive failures. Reset by a complete list or a stable watch. */
  readonly failures: number;
  /** A backoff was already ended early because another watch recovered. This happens only once, or two failing watches would loop. */
  readonly wasWokenEarly: boolean;
  /** Consecutive 410 Gone responses without a watch event between them. */
  readonly expiredVersionCount: number;
  readonly pageLimit: number;
  /** The last list failed with 410 Gone between two pages, so the next list is not paginated. */
  readonly isUnpaginated: boolean;
  /** Where the next watch starts: the version of the last list, event or bookmark. */
  readonly resourceVersion: string | undefined;
  /** At least one list has completed since startup. */
  readonly synced: boolean;
  /** When the last complete list started. The stored objects are at least this recent. */
  readonly listedSince: Instant | undefined;
  /** When the last list started, if the server denied it (401, 403). */
  readonly deniedSince: Instant | undefined;
  readonly isForbidden?: boolean;
  readonly relists: number;
  readonly lastResponseAt: Instant | undefined;
  readonly error: string | undefined;
  readonly connectionError?: string | undefined;
};

export type ReflectorEvent<Value> =
  | { readonly kind: 'started' }
  | {
      readonly kind: 'page-listed';
      readonly attempt: number;
      readonly items: readonly Item<Value>[];
      /** The size of the page as JSON. */
      readonly bytes?: number;
      readonly resourceVersion: string;
      readonly continueToken: string | undefined;
      /** The list shows that the objects from the cache file belong to another cluster. */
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
  /** A short test watch saw a change with this resourceVersion. lbd opens test watches to check that the main watch is alive. */
  | { readonly kind: 'change-verified'; readonly attempt: number; readonly resourceVersion: string }
  | {
      readonly kind: 'version-checked';
      readonly attempt: number;
      readonly resumedFrom: string;
      readonly resourceVersion: string;
    }
  /** The caller needs a fresh list. */
  | { readonly kind: 'list-wanted' }
  /** Another reflector noticed that the server responds again. */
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
  /** Fetch the server's current resourceVersion to detect an etcd restore. After a restore, a watch just stays silent. */
  | { readonly kind: 'check-version'; readonly attempt: number; readonly resumedFrom: string }
  | { readonly kind: 'cancel' }
  /** The server responds again after a failure. */
  | { readonly kind: 'recovered' }
  /** The stored objects changed, or were listed for the first time. */
  | { readonly kind: 'notify' }
  /** The error or the doubt in the reflector's status has begun, changed or ended. */
  | { readonly kind: 'status-changed' }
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
