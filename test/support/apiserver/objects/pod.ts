/** The strategy of pods. There is no kubelet: tests write the status, and a deleted pod has no grace period. */

import type { Strategy } from '../discovery/resources.ts';
import { arrayOf, at, type KubeObject, objectOf, stringOf } from '../json.ts';

export class PodStrategy implements Strategy {
  prepareCreate(pod: KubeObject): void {
    pod['status'] = { phase: 'Pending' };
  }

  prepareUpdate(pod: KubeObject, old: KubeObject): void {
    pod['status'] = old['status'];
  }

  /** `podIP` is the first of `podIPs`, and wins when they differ. */
  prepareStatusUpdate(pod: KubeObject, old: KubeObject): void {
    pod['spec'] = old['spec'];
    const status = objectOf(pod['status']);
    const first = stringOf(at(arrayOf(status['podIPs'])[0], 'ip'));
    const ip = stringOf(status['podIP']) || first;
    if (ip !== '')
      pod['status'] = { ...status, podIP: ip, podIPs: ip === first ? status['podIPs'] : [{ ip }] };
  }
}
