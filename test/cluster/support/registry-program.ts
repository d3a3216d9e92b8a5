import { createHash, randomUUID } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { createServer, type IncomingMessage } from 'node:http';
import { basename, join } from 'node:path';
import { buffer } from 'node:stream/consumers';

/**
 * The lab's registry (OCI Distribution Specification 1.1): `node registry-program.ts DIRECTORY`. It serves the images of images.ts
 * from the directory, the same for every tag. What is pushed stays in memory, and has only the tags that it was given.
 */

type Reply = { readonly status: number; readonly headers?: Record<string, string>; readonly body?: Buffer };

const [directory = ''] = process.argv.slice(2);
const ROUTE = /^\/v2\/(.+)\/(manifests|blobs\/uploads|blobs|tags)\/([\w.:-]*)$/;
const MANIFEST_TYPE = 'application/vnd.oci.image.manifest.v1+json';

/** By digest, and manifests also by `repository:tag`. */
const pushed = new Map<string, Buffer>();
const uploads = new Map<string, Buffer>();

createServer(async (request, response) => {
  const { status, headers, body } = await answer(request);
  response.writeHead(status, { ...headers, 'Content-Length': body?.length ?? 0 }).end(body);
}).listen(5000, () => console.log('listening'));

async function answer(request: IncomingMessage): Promise<Reply> {
  const { pathname } = new URL(request.url ?? '', 'http://registry');
  const [, repository = '', kind, reference = ''] = ROUTE.exec(pathname) ?? [];
  if (kind === undefined) return { status: pathname === '/v2/' ? 200 : 404 };
  if (kind === 'tags') return listTags(repository);
  if (request.method === 'GET' || request.method === 'HEAD') return pull(repository, kind, reference);
  const content = await buffer(request);
  if (kind === 'manifests') {
    pushed.set(`${repository}:${reference}`, content);
    return store(repository, kind, content);
  }
  const id = reference || randomUUID();
  const received = Buffer.concat([uploads.get(id) ?? Buffer.alloc(0), content]);
  uploads.delete(id);
  if (request.method === 'PUT') return store(repository, 'blobs', received);
  uploads.set(id, received);
  const range = `0-${Math.max(received.length - 1, 0)}`;
  return { status: 202, headers: { Location: `/v2/${repository}/blobs/uploads/${id}`, Range: range } };
}

function pull(repository: string, kind: string, reference: string): Reply {
  const isDigest = reference.startsWith('sha256:');
  const body = isDigest
    ? (pushed.get(reference) ?? file(reference))
    : (pushed.get(`${repository}:${reference}`) ?? file(file(basename(repository))?.toString()));
  if (body === undefined) return { status: 404 };
  const type =
    kind === 'manifests'
      ? (JSON.parse(body.toString()).mediaType ?? MANIFEST_TYPE)
      : 'application/octet-stream';
  const digest = isDigest ? reference : digestOf(body);
  return { status: 200, headers: { 'Content-Type': type, 'Docker-Content-Digest': digest }, body };
}

function listTags(name: string): Reply {
  const references = [...pushed.keys()].flatMap((key) =>
    key.startsWith(`${name}:`) ? key.slice(name.length + 1) : [],
  );
  const tags = references.filter((reference) => !reference.startsWith('sha256:'));
  return { status: 200, body: Buffer.from(JSON.stringify({ name, tags })) };
}

function store(repository: string, kind: string, content: Buffer): Reply {
  const digest = digestOf(content);
  pushed.set(digest, content);
  const headers = { Location: `/v2/${repository}/${kind}/${digest}`, 'Docker-Content-Digest': digest };
  return { status: 201, headers };
}

function file(name: string | undefined): Buffer | undefined {
  return name && existsSync(join(directory, name)) ? readFileSync(join(directory, name)) : undefined;
}

function digestOf(content: Buffer): string {
  return `sha256:${createHash('sha256').update(content).digest('hex')}`;
}
