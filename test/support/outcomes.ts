/** Reads what lbd reports in a lab by codes and JSON fields, which stay the same when a message is reworded. */

import assert from 'node:assert/strict';
import type { ProblemCode } from '../../src/daemon/messages/problems/problem-codes.ts';
import type { Explanation, Problem, StatusDocument, Subjects } from '../../src/daemon/types.ts';
import type { LabApi } from './lab/lab-api.ts';
import type { Lbd, LogLine } from './lab/lab-lbd.ts';
import { unixRequest } from './unix-http.ts';
import { waitFor } from './wait.ts';

/** `detail` is for what only the text has, such as a path, a key, or the word that tells two causes apart. */
type ExpectedProblem = Subjects & { readonly detail?: RegExp };

/** Finds a problem with this code and at least these subjects. */
export function findProblem(
  { problems }: Pick<StatusDocument, 'problems'>,
  code: ProblemCode,
  { detail, ...subjects }: ExpectedProblem = {},
): Problem | undefined {
  return problems.find(
    (problem) =>
      problem.code === code &&
      Object.entries(subjects).every(([kind, name]) => problem.subjects?.[kind as keyof Subjects] === name) &&
      (detail?.test(problem.text) ?? true),
  );
}

export function waitForProblem(
  lbd: Lbd,
  code: ProblemCode,
  expected: ExpectedProblem = {},
): Promise<Problem> {
  return waitFor(
    async () => {
      const status = await lbd.status();
      return findProblem(status, code, expected) ?? assert.fail(JSON.stringify(status.problems));
    },
    { describe: `the problem ${[code, ...Object.values(expected)].join(' ')} on ${lbd.host.name}` },
  );
}

/** Waits for the log line with which the problem begins. It does not ask for the status. */
export function loggedProblem(lbd: Lbd, code: ProblemCode, expected: ExpectedProblem = {}): Promise<LogLine> {
  const matches = (line: LogLine) =>
    line.event === 'problem.began' && findProblem({ problems: [line as Problem] }, code, expected);
  return waitFor(() => lbd.logs.find(matches), { describe: `${lbd.host.name} to log the problem ${code}` });
}

export function loggedEnd(lbd: Lbd, code: ProblemCode): Promise<LogLine> {
  return lbd.waitForLog('problem.ended', { code });
}

export async function waitForNoProblem(lbd: Lbd, ...codes: readonly ProblemCode[]): Promise<void> {
  await lbd.waitForStatus((status) => !codes.some((code) => findProblem(status, code)), {
    describe: `no problem ${codes.join(' or ')} on ${lbd.host.name}`,
  });
}

/** Waits until the Service's condition `lbd.io/Allocated` has this reason. */
export async function waitForRefusal(api: LabApi, service: string, reason: string): Promise<void> {
  await api.waitForService(
    service,
    ({ status }) => status?.conditions?.find(({ type }) => type === 'lbd.io/Allocated')?.reason === reason,
    { describe: `the reason ${reason}` },
  );
}

/** The document of `lbctl explain --json`. It starts no process, so it is cheap to poll. */
export async function explanationOf({ host }: Lbd, subject: string): Promise<Explanation> {
  const path = `/v1/explain?${new URLSearchParams({ subject })}`;
  const { code, text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', path);
  assert.equal(code, 200, text);
  return JSON.parse(text);
}

/** The role of `member` for the first VIP of `subject`, as `lbd` sees it. */
export async function explainedMember(lbd: Lbd, subject: string, member: string) {
  const { addresses } = await explanationOf(lbd, subject);
  return addresses[0]?.members.find(({ name }) => name === member) ?? assert.fail(JSON.stringify(addresses));
}
