import { once } from 'node:events';
import { createServer, type ListenOptions, type Server } from 'node:net';

/** Below the NodePorts and the kernel's ephemeral ports, so that no connection and no listener on port 0 gets one of them. */
const [FIRST_PORT, LAST_PORT] = [20_000, 29_999];

/** Returns a free TCP port for a program that cannot choose its own. No other test gets the port until this process exits. */
export async function reservePort(host: string): Promise<number> {
  for (let port = FIRST_PORT; port <= LAST_PORT; port += 1) {
    // Like a port, the name of an abstract socket exists once in a network namespace.
    const lock = await listenIfFree({ path: `\0lbd-test-port-${port}` });
    lock?.unref();
    const probe = lock && (await listenIfFree({ host, port }));
    if (probe === undefined) continue;
    await once(probe.close(), 'close');
    return port;
  }
  throw new Error(`no free port from ${FIRST_PORT} to ${LAST_PORT} on ${host}`);
}

async function listenIfFree(options: ListenOptions): Promise<Server | undefined> {
  const server = createServer().listen(options);
  try {
    await once(server, 'listening');
    return server;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return undefined;
    throw error;
  }
}
