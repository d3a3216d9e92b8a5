import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import type { Gate } from '../common/gate.ts';
import type { Observer } from '../common/observer.ts';
import { KernelObserver } from './io/kernel-observer.ts';

/** Watches whether clients are answered, for the features that react when they are not. It has no rules until one of them asks. */
export function observerFeature(core: FeatureHost, gate: Gate): Feature & { readonly observer: Observer } {
  const observer = new KernelObserver(core, gate);
  return { controllers: [observer], observer };
}
