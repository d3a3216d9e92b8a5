import { createReadStream, existsSync, readFileSync, statSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';

/**
 * The registry from which nodes pull all images: `node registry-program.ts DIRECTORY`, with the files of images.ts. It serves
 * the two requests of a pull (OCI Distribution Specification 1.1), and the same image for every tag.
 */

const [directory = ''] = process.argv.slice(2);
const PULL = /^\/v2\/(?:.*\/)?([\w-]+)\/(manifests|blobs)\/([\w.:-]+)(?:\?|$)/;

createServer((request, response) => {
  const [, name = '', kind, reference = ''] = PULL.exec(request.url ?? '') ?? [];
  if (kind === undefined || !existsSync(join(directory, name))) return void response.writeHead(404).end();
  const digest = reference.startsWith('sha256:') ? reference : readFileSync(join(directory, name), 'utf8');
  const file = join(directory, digest);
  response.writeHead(200, {
    'Content-Type':
      kind === 'manifests' ? 'application/vnd.oci.image.manifest.v1+json' : 'application/octet-stream',
    'Content-Length': statSync(file).size,
    'Docker-Content-Digest': digest,
  });
  if (request.method === 'HEAD') response.end();
  else createReadStream(file).pipe(response);
}).listen(5000, () => console.log('listening'));
