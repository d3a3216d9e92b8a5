import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';

type Responses = Readonly<Record<string, object | ((response: ServerResponse) => unknown) | undefined>>;

/** Serves JSON by path on a unix socket until the test ends, for unit tests of the clients of cilium-agent. */
export async function serveAgentSocket(t: TestContext, responses: Responses) {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-agent-'));
  const path = join(directory, 'cilium.sock');
  const requests: string[] = [];
  const server = createServer(({ url = '' }, response) => {
    requests.push(url);
    const body = responses[url];
    if (typeof body === 'function') body(response);
    else response.writeHead(body === undefined ? 403 : 200).end(JSON.stringify(body));
  });
  t.after(() => {
    server.close();
    rmSync(directory, { recursive: true });
  });
  await once(server.listen(path), 'listening');
  return { path, requests };
}
