import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';
import type { LabProcess } from '../lab/lab-process.ts';
import { TIMEOUT_MS, type WaitOptions, waitFor, within } from '../wait.ts';
import type { MadeUpRouter } from './bgp-router.ts';
import type { SpeakerCommand, SpeakerHost, SpeakerStanding } from './bgp-speaker.ts';

/** Starts the BGP speaker without the daemon, and simulated routers for it, as processes in a lab. */

const SPEAKER = fileURLToPath(new URL('bgp-speaker.ts', import.meta.url));
const ROUTERS = fileURLToPath(new URL('bgp-router.ts', import.meta.url));

export type SpeakerOptions = Partial<SpeakerHost> & {
  /** Flags for Node. */
  readonly flags?: readonly string[];
  /** `bgp-speaker.ts` of another version. */
  readonly program?: string;
};

/** The speaker on `host`, whose default gateway is `router`; `toml` is the content of the table [bgp]. */
export function startSpeaker(
  host: LabHost,
  router: LabHost,
  toml: string,
  { flags = [], program = SPEAKER, ...more }: SpeakerOptions = {},
): Promise<LabProcess> {
  const seen: SpeakerHost = {
    name: host.name,
    gateway: router.ip,
    addresses: [host.ip, host.ip6],
    hasJitter: true,
    routes: 0,
    ...more,
  };
  return host.spawn([process.execPath, ...flags, program, toml, JSON.stringify(seen)]);
}

/** Polls the speaker until the state of its peers satisfies `isExpected`. */
export function waitForStanding(
  speaker: LabProcess,
  isExpected: (standing: SpeakerStanding) => boolean,
  options: WaitOptions,
): Promise<SpeakerStanding> {
  return waitFor(async () => {
    const standing = await ask<SpeakerStanding>(speaker, 'standing', 'peers');
    if (isExpected(standing)) return standing;
    throw new Error(JSON.stringify(standing));
  }, options);
}

/** Gives the speaker a command; resolves with the next line that has `key`. */
export async function ask<Answer>(
  speaker: LabProcess,
  command: SpeakerCommand,
  key: string,
): Promise<Answer> {
  const { promise, resolve } = Promise.withResolvers<Answer>();
  const stop = speaker.onLine((line, stream) => {
    const answer: object = stream === 'stdout' ? JSON.parse(line) : {};
    if (key in answer) resolve(answer as Answer);
  });
  speaker.write(`${JSON.stringify(command)}\n`);
  try {
    return await within(
      promise,
      TIMEOUT_MS,
      () => `an answer to ${JSON.stringify(command)}: ${speaker.stderr}`,
    );
  } finally {
    stop();
  }
}

/** Resolves when all of them listen. */
export async function startRouters(host: LabHost, routers: readonly MadeUpRouter[]): Promise<LabProcess> {
  const started = await host.spawn([process.execPath, ROUTERS, JSON.stringify(routers)]);
  for (const { port } of routers)
    await started.waitForLine((line) => line.includes(`"listening","port":${port},`));
  return started;
}
