import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem, problemList } from '../../../../src/daemon/messages/problems/problem.ts';
import { OUTSIDE_CONTAINER, REWRITING_REFUSED } from '../../../../src/lib/container-limits.ts';

test('problem() gives a problem the severity and the remedy of its kind', () => {
  assert.deepEqual(problem('service-refused', { service: 'default/web', reason: 'full' }), {
    severity: 'warning',
    text: 'default/web has no VIP: full',
    code: 'service-refused',
    remedy: 'lbctl explain default/web',
    subjects: { service: 'default/web' },
    args: { service: 'default/web', reason: 'full' },
  });
});

test('problem() shows an optional part only with its argument, and does not interpret arguments', () => {
  const textWith = (reason?: string) => problem('member-dead', { variant: 'dead', host: 'h2', reason }).text;
  assert.deepEqual([undefined, '<{host}> $&'].map(textWith), ['h2 is dead', 'h2 is dead: <{host}> $&']);
});

test('problem() compiles only with the arguments of its code and variant', () => {
  // @ts-expect-error: the text needs a port.
  problem('udp-blocked', { host: 'h2' });
  // @ts-expect-error: this variant needs a time.
  problem('certificate-expiring', { variant: 'expires' });
  // @ts-expect-error: the name is misspelt.
  problem('member-dead', { variant: 'dead', host: 'h2', raeson: 'silent' });
});

test('problem() quotes a name from another machine as one harmless shell word', () => {
  const remedyFor = (host: string) => problem('member-dead', { variant: 'dead', host }).remedy;
  assert.equal(remedyFor("a'; reboot"), "ssh 'a'\\''; reboot' systemctl status lbd");
  assert.equal(remedyFor('-oProxyCommand=reboot'), 'ssh HOST systemctl status lbd');
});

test('problemList() makes ten problems and counts the others, however many there are', () => {
  let made = 0;
  const problems = problemList(Array.from({ length: 50_000 }), () => {
    made += 1;
    return problem('address-unowned', { reason: 'x', address: '192.0.2.1' });
  });
  assert.deepEqual([made, problems.length], [10, 11]);
  const last = {
    severity: 'error',
    code: 'address-unowned',
    text: '… and 49990 more of the same kind',
    omitted: 49_990,
  };
  assert.deepEqual(problems.at(-1), last);
});

test("problem() does not advise modprobe against a container's limits", () => {
  assert.match(problem('not-spread', { reason: 'ENOENT' }).remedy ?? '', /^modprobe/);
  for (const reason of [REWRITING_REFUSED, `EMSGSIZE: set the sysctl ${OUTSIDE_CONTAINER}`])
    assert.equal(problem('not-spread', { reason }).remedy, undefined);
});
