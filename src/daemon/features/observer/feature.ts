import type { Feature, FeatureHost } from '../../controllers/feature.ts';
import type { Observer } from '../common/observer.ts';
import { TableObserver } from './io/table-observer.ts';

/** Watches whether clients are answered, for the features that react when they are not. It has no rules until one of them asks. */
export function observerFeature(core: FeatureHost): Feature & { readonly observer: Observer } {
  const observer = new TableObserver(core);
  return { controllers: [observer], observer };
}
