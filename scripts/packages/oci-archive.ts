/** Writes a multi-platform image as a tar archive of an OCI image layout (image-spec 1.1), with one layer for each platform. */

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { REPRODUCIBLE_TAR } from './pack.ts';

export type Image = {
  readonly repository: string;
  readonly tag: string;
  /** In seconds since 1970. */
  readonly epoch: number;
  /** The directory with the root file system for each architecture, which is named as in Go: amd64, arm64. */
  readonly roots: ReadonlyMap<string, string>;
  /** The defaults of a container: `config` in the image configuration. */
  readonly config: Readonly<Record<string, unknown>>;
  readonly gzipLevel: number;
};

type Descriptor = { readonly mediaType: string; readonly digest: string; readonly size: number };

const INDEX = 'application/vnd.oci.image.index.v1+json';
const MANIFEST = 'application/vnd.oci.image.manifest.v1+json';
const CONFIG = 'application/vnd.oci.image.config.v1+json';
const LAYER = 'application/vnd.oci.image.layer.v1.tar+gzip';
const MAX_LAYER_BYTES = 2 ** 30;

export function writeOciArchive(file: string, image: Image): void {
  const layout = mkdtempSync(join(tmpdir(), 'lbd-oci-'));
  try {
    mkdirSync(join(layout, 'blobs/sha256'), { recursive: true });
    const manifests = [...image.roots].map(([architecture, root]) =>
      putPlatform(layout, image, architecture, root),
    );
    // Tools read each entry of index.json as an image of its own, so the platforms need a second index.
    const entry = {
      ...putBlob(layout, INDEX, JSON.stringify({ schemaVersion: 2, mediaType: INDEX, manifests })),
      annotations: {
        'io.containerd.image.name': `${image.repository}:${image.tag}`,
        'org.opencontainers.image.ref.name': image.tag,
      },
    };
    const index = { schemaVersion: 2, mediaType: INDEX, manifests: [entry] };
    writeFileSync(join(layout, 'index.json'), JSON.stringify(index));
    writeFileSync(join(layout, 'oci-layout'), JSON.stringify({ imageLayoutVersion: '1.0.0' }));
    const metadata = [...REPRODUCIBLE_TAR, `--mtime=@${image.epoch}`, '--mode=a=rX,u+w'];
    execFileSync('tar', ['-c', '-f', file, ...metadata, '-C', layout, 'oci-layout', 'index.json', 'blobs']);
  } finally {
    rmSync(layout, { recursive: true });
  }
}

function putPlatform(layout: string, image: Image, architecture: string, root: string) {
  const platform = { architecture, os: 'linux' };
  const layer = execFileSync('tar', ['-c', '-f', '-', ...REPRODUCIBLE_TAR, '-C', root, '.'], {
    maxBuffer: MAX_LAYER_BYTES,
  });
  const config = {
    created: new Date(image.epoch * 1_000).toISOString(),
    ...platform,
    config: image.config,
    rootfs: { type: 'layers', diff_ids: [digestOf(layer)] },
  };
  const manifest = {
    schemaVersion: 2,
    mediaType: MANIFEST,
    config: putBlob(layout, CONFIG, JSON.stringify(config)),
    layers: [putBlob(layout, LAYER, gzipSync(layer, { level: image.gzipLevel }))],
  };
  return { ...putBlob(layout, MANIFEST, JSON.stringify(manifest)), platform };
}

function putBlob(layout: string, mediaType: string, content: string | Buffer): Descriptor {
  const digest = digestOf(content);
  writeFileSync(join(layout, 'blobs', digest.replace(':', '/')), content);
  return { mediaType, digest, size: Buffer.byteLength(content) };
}

function digestOf(content: string | Buffer): string {
  return `sha256:${createHash('sha256').update(content).digest('hex')}`;
}
