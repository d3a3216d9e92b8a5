import type { LabHost } from '../lab/lab-host.ts';
import { TIMEOUT_MS } from '../wait.ts';

/** With 60 connections, chance omits one of three pods once in 10^10 runs. */
const CLIENT = `
import socket, sys
from concurrent.futures import ThreadPoolExecutor
def ask(_):
    try:
        with socket.create_connection((sys.argv[1], 80), float(sys.argv[2])) as tcp:
            tcp.send(b'GET /'); return tcp.makefile().read().split()[-1]
    except TimeoutError: return 'timeout'
    except OSError as error: return type(error).__name__
print(*sorted(set(ThreadPoolExecutor(60).map(ask, range(60)))), end='')
`;

/** Opens connections to the pods of `Nodes`. Resolves with the nodes that answered and the errors, as in `h1 h2 timeout`. */
export async function answeringPods(
  client: LabHost,
  vip: string,
  timeoutMs = TIMEOUT_MS / 2,
): Promise<string> {
  return (await client.run(['python3', '-c', CLIENT, vip, String(timeoutMs / 1_000)])).stdout;
}
