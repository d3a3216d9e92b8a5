import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import type { TestContext } from 'node:test';

export const MICROK8S = '/var/snap/microk8s/current';
/** A single node, as the snap's install hook leaves it. */
export const SINGLE_MICROK8S = {
  [`${MICROK8S}/var/lock/installed.lock`]: '',
  [`${MICROK8S}/args/kube-apiserver`]: '--secure-port=16443\n',
};

/** A directory that stands for `/`, with these files. It is deleted after the test. */
export function hostRoot(t: TestContext, files: Readonly<Record<string, string>> = {}): string {
  const root = mkdtempSync(join(tmpdir(), 'lbd-root-'));
  t.after(() => rmSync(root, { recursive: true }));
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  return root;
}
