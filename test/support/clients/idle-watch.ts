import type { LabHost } from '../lab/lab-host.ts';
import { favoured, type LabProcess } from '../lab/lab-process.ts';
import { labTimeMs } from '../lab/lab-time.ts';

/** Opens a connection, sends one request, and waits for an answer that never ends. It has no keepalives. */
const PROGRAM = `const { request } = require('node:https');
  const asked = request(process.argv[1], { agent: false, rejectUnauthorized: false }, (response) => {
    response.on('data', () => console.log('open')).on('error', () => {}).on('close', () => console.log('ended'));
  });
  asked.on('error', () => {}).end();`;

/** An idle client in the lab, such as a watch of kubectl. */
export class IdleWatch {
  readonly #program: LabProcess;
  endedAtMs: number | undefined;

  private constructor(program: LabProcess) {
    this.#program = program;
    program.onLine((line) => {
      if (line === 'ended') this.endedAtMs = labTimeMs();
    });
  }

  /** Resolves when the connection is open. */
  static async start(client: LabHost, url: string): Promise<IdleWatch> {
    const program = await client.spawn(favoured([process.execPath, '-e', PROGRAM, url]));
    const watch = new IdleWatch(program);
    await program.waitForLine(/open/);
    return watch;
  }

  /** Resolves with the lab time when the client noticed that the connection has ended. */
  async ended(): Promise<number> {
    await this.#program.waitForLine(/ended/);
    return this.endedAtMs ?? labTimeMs();
  }
}
