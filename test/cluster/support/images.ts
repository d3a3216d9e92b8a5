import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { INSTALLED } from '../../support/kubernetes-programs.ts';

/** The container images of the real cluster, as files for registry-program.ts (OCI Image Format Specification 1.1). */

type Image = {
  /** A program in `INSTALLED`, in a layer of its own on top of Debian. */
  readonly program?: string;
  readonly entrypoint?: readonly string[];
};

type Descriptor = { readonly mediaType: string; readonly digest: string; readonly size: number };

/** By the last part of their names. kubeadm's pods name their commands themselves. */
const IMAGES: Readonly<Record<string, Image>> = {
  'kube-apiserver': { program: 'kube-apiserver' },
  'kube-controller-manager': { program: 'kube-controller-manager' },
  'kube-scheduler': { program: 'kube-scheduler' },
  'kube-proxy': { program: 'kube-proxy' },
  etcd: {},
  pause: { entrypoint: ['catatonit', '-P'] },
  nginx: { entrypoint: ['nginx', '-g', 'daemon off;'] },
  traefik: { program: 'traefik', entrypoint: ['traefik'] },
};

/** Writes each blob under its digest, and the digest of each image's manifest under the image's name. */
export function buildImages(directory: string, baseLayer: string): void {
  const store = (type: string, content: string | Buffer): Descriptor => {
    const digest = `sha256:${createHash('sha256').update(content).digest('hex')}`;
    writeFileSync(join(directory, digest), content);
    return { mediaType: `application/vnd.oci.image.${type}`, digest, size: Buffer.byteLength(content) };
  };
  const base = store('layer.v1.tar', readFileSync(baseLayer));
  for (const [name, { program, entrypoint }] of Object.entries(IMAGES)) {
    const layers = program === undefined ? [base] : [base, store('layer.v1.tar', layerOf(program))];
    const config = {
      architecture: 'amd64',
      os: 'linux',
      config: { Entrypoint: entrypoint, Env: ['PATH=/usr/local/bin:/usr/sbin:/usr/bin'] },
      rootfs: { type: 'layers', diff_ids: layers.map(({ digest }) => digest) },
    };
    const manifest = {
      schemaVersion: 2,
      mediaType: 'application/vnd.oci.image.manifest.v1+json',
      config: store('config.v1+json', JSON.stringify(config)),
      layers,
    };
    writeFileSync(join(directory, name), store('manifest.v1+json', JSON.stringify(manifest)).digest);
  }
}

function layerOf(program: string): Buffer {
  const placed = ['--dereference', '--transform', 's,^,usr/local/bin/,'];
  return execFileSync('tar', ['-c', '-C', INSTALLED, ...placed, program], { maxBuffer: 2 ** 30 });
}
