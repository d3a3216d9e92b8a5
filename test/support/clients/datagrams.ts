import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { TIMEOUT_MS } from '../wait.ts';

/** Fewer than fit into the receive buffer of a server that stalls. */
const MOST_IN_FLIGHT = 100;

/** Sends numbers from each address until its input ends, and prints how many it sent and how many did not come back. */
const PROGRAM = `
import select, socket, sys, time
sockets = []
for own in sys.argv[2:]:
    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind((own, 0)); sockets.append(s)
sent, waiting = 0, set()
def receive(until, isDone = lambda: False):
    while not isDone() and (left := until - time.monotonic()) > 0:
        for s in select.select(sockets, [], [], left)[0]: waiting.discard(int(s.recv(99)))
print('started', flush=True)
while not select.select([sys.stdin], [], [], 0)[0]:
    for s in sockets if len(waiting) < ${MOST_IN_FLIGHT} else []:
        sent += 1; waiting.add(sent); s.sendto(str(sent).encode(), (sys.argv[1], 80))
    receive(time.monotonic() + 0.02)
receive(time.monotonic() + ${TIMEOUT_MS / 1_000}, lambda: not waiting)
print(sent, len(waiting), flush=True)
`;

/** Datagrams that come back. Nobody sends a lost one again, as TCP does, so each counts. */
export class Datagrams {
  readonly #program: LabProcess;

  private constructor(program: LabProcess) {
    this.#program = program;
  }

  /** Sends to port 80 of `ip` from each address of the client in `from`, all the time. */
  static async start(client: LabHost, ip: string, from: readonly string[]): Promise<Datagrams> {
    const program = await client.spawn(favoured(['python3', '-c', PROGRAM, ip, ...from]));
    await program.waitForLine(/started/);
    return new Datagrams(program);
  }

  async stop(): Promise<{ readonly sent: number; readonly lost: number }> {
    this.#program.endInput();
    const line = await this.#program.waitForLine(/^\d+ \d+$/, { timeoutMs: 2 * TIMEOUT_MS });
    const [sent = 0, lost = Number.NaN] = line.split(' ').map(Number);
    return { sent, lost };
  }
}
