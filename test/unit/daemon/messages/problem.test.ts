import assert from 'node:assert/strict';
import { test } from 'node:test';
import { problem, problemList } from '../../../../src/daemon/messages/problem.ts';

test('problem() gives a problem the severity and the remedy of its kind', () => {
  assert.deepEqual(
    problem('service-refused', 'default/web has no address: full', { service: 'default/web' }),
    {
      severity: 'warning',
      text: 'default/web has no address: full',
      code: 'service-refused',
      remedy: 'lbctl explain default/web',
      subjects: { service: 'default/web' },
    },
  );
});

test('problem() quotes a name from another machine as one harmless shell word', () => {
  const remedyFor = (host: string) => problem('member-dead', '', { host }).remedy;
  assert.equal(remedyFor("a'; reboot"), "ssh 'a'\\''; reboot' systemctl status lbd");
  assert.equal(remedyFor('-oProxyCommand=reboot'), 'ssh HOST systemctl status lbd');
});

test('problemList() makes ten problems and counts the others, however many there are', () => {
  let made = 0;
  const problems = problemList(Array.from({ length: 50_000 }), () => {
    made += 1;
    return problem('address-unowned', 'x', { address: '192.0.2.1' });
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
