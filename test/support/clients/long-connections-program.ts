import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { labTimeMs } from '../lab/lab-time.ts';

/**
 * A program for a host of the lab: `node long-connections-program.ts <ip>,... <connections> [idle]`. Each connection sends a byte, waits
 * for its echo, and sends the next one: with `idle`, only for a question. It prints `connected` when all have had an echo. Each line of its
 * input is a `Question`, which it answers with a line `<id> <Report[]>`.
 */

/** Answered when at least `ended` connections have ended and at most `hanging` have no fresh echo, or after `withinMs`. */
export type Question = {
  readonly id: number;
  readonly ended: number;
  readonly hanging: number;
  readonly withinMs: number;
  /** Idle connections stay silent. */
  readonly isPassive?: boolean;
};

export type Report = {
  readonly endedBy?: string | undefined;
  /** A byte that was sent after the question has come back. */
  readonly isFresh: boolean;
  readonly silentMs: number;
  readonly longestMs: number;
};

type State = { endedBy?: string; sent: number; echoed: number; heardAt: number; longestMs: number };

const [ips = '', count = '1', pace] = process.argv.slice(2);
const PAUSE_MS = 40;
const POLL_MS = 10;

/** The next send of each idle connection. */
const postponed: (() => void)[] = [];

function open(ip: string): Promise<State> {
  return new Promise((resolve, reject) => {
    const socket = connect({ host: ip, port: 80, noDelay: true });
    const state: State = { sent: 0, echoed: 0, heardAt: labTimeMs(), longestMs: 0 };
    const send = (): void => {
      state.sent += 1;
      socket.write('x');
    };
    socket.once('error', reject);
    socket.on('error', (error: NodeJS.ErrnoException) => {
      state.endedBy ??= error.code ?? error.message;
    });
    socket.on('close', () => {
      state.endedBy ??= 'closed';
    });
    socket.on('connect', send);
    socket.on('data', () => {
      const now = labTimeMs();
      state.echoed += 1;
      state.longestMs = Math.max(state.longestMs, now - state.heardAt);
      state.heardAt = now;
      resolve(state);
      if (pace === 'idle') postponed.push(send);
      else setTimeout(send, PAUSE_MS);
    });
  });
}

function answer(states: readonly State[], { id, ended, hanging, withinMs, isPassive }: Question): void {
  const deadline = labTimeMs() + withinMs;
  const sentBefore = states.map(({ sent }) => sent);
  if (!isPassive) for (const send of postponed.splice(0)) send();
  const poll = (): void => {
    const now = labTimeMs();
    const reports = states.map(
      ({ endedBy, echoed, heardAt, longestMs }, index): Report => ({
        endedBy,
        isFresh: echoed > (sentBefore[index] ?? 0),
        silentMs: now - heardAt,
        longestMs,
      }),
    );
    const open = reports.filter(({ endedBy }) => endedBy === undefined);
    const waiting = open.filter(({ isFresh }) => !isFresh);
    const isDone = reports.length - open.length >= ended && waiting.length <= hanging;
    if (isDone || now >= deadline) process.stdout.write(`${id} ${JSON.stringify(reports)}\n`);
    else setTimeout(poll, POLL_MS);
  };
  poll();
}

const states = await Promise.all(
  ips.split(',').flatMap((ip) => Array.from({ length: Number(count) }, () => open(ip))),
);
process.stdout.write('connected\n');
for await (const line of createInterface({ input: process.stdin })) answer(states, JSON.parse(line));
