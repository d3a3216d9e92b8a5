import type { PodApi } from '../../../../src/cli/installer/pod-api.ts';
import { httpFailure } from '../../../../src/kube/api-failure.ts';
import { ApiError } from '../../../../src/kube/io/api-client.ts';
import type { ObjectName } from '../../../../src/kube/io/created-objects.ts';
import { type RawRecord, recordOf } from '../../../../src/kube/raw.ts';
import { objectText } from '../../../../src/kube/resource-paths.ts';

/** Objects in memory, by a title such as `Secret kube-system/lbd-generated-key`. test/cluster runs the installer against kube-apiserver. */
export class FakePodApi implements PodApi {
  readonly objects: Map<string, RawRecord>;
  /** Called after each successful patch. */
  onPatch: (title: string, patch: RawRecord) => void = () => {};

  constructor(objects: Readonly<Record<string, RawRecord>> = {}) {
    this.objects = new Map(Object.entries(objects));
  }

  async get(object: ObjectName): Promise<RawRecord | undefined> {
    return this.objects.get(titleOf(object));
  }

  async create(object: ObjectName): Promise<void> {
    if (!this.objects.has(titleOf(object))) this.objects.set(titleOf(object), {});
  }

  async patch(object: ObjectName, patch: RawRecord): Promise<boolean> {
    const title = titleOf(object);
    const existing = this.objects.get(title);
    if (existing === undefined) return false;
    const before = recordOf(existing['metadata']);
    if (
      Object.entries(recordOf(patch['metadata'])).some(
        ([precondition, value]) => before[precondition] !== value,
      )
    )
      throw new ApiError(httpFailure(409, { reason: 'Conflict' }, undefined), 'patch', title);
    const metadata = { ...before, resourceVersion: String(Number(before['resourceVersion'] ?? 0) + 1) };
    const data = { ...recordOf(existing['data']), ...recordOf(patch['data']) };
    this.objects.set(title, { ...existing, ...patch, metadata, data });
    this.onPatch(title, patch);
    return true;
  }

  async delete(object: ObjectName): Promise<void> {
    this.objects.delete(titleOf(object));
  }
}

function titleOf(object: ObjectName): string {
  return objectText(object.kind, object);
}
