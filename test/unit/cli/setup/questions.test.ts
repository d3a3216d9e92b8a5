import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseServer, reachableUrl } from '../../../../src/cli/setup/access.ts';
import { parseAddresses } from '../../../../src/cli/setup/addresses.ts';
import { type Question, Questions } from '../../../../src/cli/setup/questions.ts';
import { shellQuote } from '../../../../src/cli/setup/steps.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { type TestIo, testIo } from '../support/test-io.ts';

const ADDRESSES: Question<readonly string[]> = {
  text: 'Addresses',
  flag: '--addresses',
  flagValue: undefined,
  defaultAnswer: '192.0.2.240',
  parse: parseAddresses,
};

/** A terminal on which the user types these lines, and then Ctrl-D. */
function typing(lines: readonly string[]): TestIo & { readonly asked: readonly string[] } {
  const asked: string[] = [];
  const left = [...lines];
  const prompt = async (question: string) => {
    asked.push(question);
    return left.shift();
  };
  return { ...testIo(), prompt, asked };
}

test('an empty answer selects the default, and white space is ignored', async () => {
  const io = typing(['', '  192.0.2.10 ']);
  const questions = new Questions(io, false);
  assert.deepEqual(await questions.ask(ADDRESSES), ['192.0.2.240']);
  assert.deepEqual(await questions.ask(ADDRESSES), ['192.0.2.10']);
  assert.deepEqual(io.asked, ['Addresses [192.0.2.240]: ', 'Addresses [192.0.2.240]: ']);
});

test('an invalid answer is explained, and its likely correction becomes the default', async () => {
  const io = typing(['192.0.2.10-20', '']);
  assert.deepEqual(await new Questions(io, false).ask(ADDRESSES), ['192.0.2.10-192.0.2.20']);
  assert.match(io.stdout(), /^ {2}expected addresses such as .*, got "192\.0\.2\.10-20"\n$/);
  assert.equal(io.asked[1], 'Addresses [192.0.2.10-192.0.2.20]: ');
});

test('Ctrl-D aborts the prompts, and so does an endless stream of invalid answers', async () => {
  await assert.rejects(new Questions(typing([]), false).ask(ADDRESSES), /got none; nothing was changed/);
  const io = typing(Array(1_000).fill('nonsense'));
  await assert.rejects(new Questions(io, false).ask(ADDRESSES), /got none; nothing was changed/);
  assert.ok(io.asked.length < 20, `${io.asked.length} questions`);
});

test('a flag replaces the prompt, and an invalid flag value is rejected', async () => {
  const io = typing(['192.0.2.1']);
  const questions = new Questions(io, false);
  assert.deepEqual(await questions.ask({ ...ADDRESSES, flagValue: '192.0.2.7' }), ['192.0.2.7']);
  await assert.rejects(
    questions.ask({ ...ADDRESSES, flagValue: '192.0.2.7-9' }),
    /--addresses: expected .*, got "192\.0\.2\.7-9"; did you mean 192\.0\.2\.7-192\.0\.2\.9\?/,
  );
  assert.deepEqual(io.asked, []);
});

test('--yes accepts and prints the defaults; without a default it names the flag', async () => {
  const io = typing(['192.0.2.1']);
  const questions = new Questions(io, true);
  assert.deepEqual(await questions.ask(ADDRESSES), ['192.0.2.240']);
  assert.equal(io.stdout(), 'Addresses: 192.0.2.240\n');
  await assert.rejects(
    questions.ask({ ...ADDRESSES, defaultAnswer: undefined }),
    /it has no default; use --addresses$/,
  );
  assert.deepEqual(io.asked, []);
});

test('without a terminal, the refusal names the flag and --yes', async () => {
  const questions = new Questions(testIo(), false);
  await assert.rejects(
    questions.ask(ADDRESSES),
    /no terminal to prompt on; use --addresses, or --yes to accept the default \(192\.0\.2\.240\)$/,
  );
  await assert.rejects(questions.confirm('Continue'), /no terminal to prompt on; use --yes$/);
});

test('confirm() accepts yes and no, in any case', async () => {
  const questions = new Questions(typing(['', 'Y', 'NO', 'perhaps', 'n']), false);
  assert.equal(await questions.confirm('Go on'), true);
  assert.equal(await questions.confirm('Go on'), true);
  assert.equal(await questions.confirm('Go on'), false);
  assert.equal(await questions.confirm('Go on'), false);
});

test('address ranges are accepted in common notations', () => {
  const lists: readonly (readonly [string, readonly string[]])[] = [
    ['192.0.2.1 - 192.0.2.9', ['192.0.2.1-192.0.2.9']],
    ['192.0.2.1 – 192.0.2.9', ['192.0.2.1-192.0.2.9']],
    ['192.0.2.0/28, 2001:db8::1-2001:db8::9', ['192.0.2.0/28', '2001:db8::1-2001:db8::9']],
    ['["192.0.2.1", "192.0.2.3"]', ['192.0.2.1', '192.0.2.3']],
    ['192.0.2.1 192.0.2.3', ['192.0.2.1', '192.0.2.3']],
  ];
  for (const [text, expected] of lists) assert.deepEqual(parseAddresses(text), { ok: true, value: expected });
  const refused = (text: string) => {
    const read = parseAddresses(text);
    return read.ok ? 'accepted' : read.error;
  };
  assert.match(JSON.stringify(refused(' ')), /expected addresses such as/);
  assert.match(JSON.stringify(refused('127.0.0.1')), /loopback/);
  assert.match(JSON.stringify(refused('192.0.2.1, 192.0.2.1')), /192\.0\.2\.1/);
  assert.match(JSON.stringify(refused('eth0')), /got \\"eth0\\"/);
});

test('the API server is accepted as a URL, an IP or a name', () => {
  const servers = {
    'https://10.0.0.10:6443/': 'https://10.0.0.10:6443',
    '10.0.0.10': 'https://10.0.0.10:6443',
    '10.0.0.10:7443': 'https://10.0.0.10:7443',
    '2001:db8::1': 'https://[2001:db8::1]:6443',
    'api.example': 'https://api.example:6443',
    'https://rancher.example/k8s/clusters/c-1': 'https://rancher.example/k8s/clusters/c-1',
  };
  for (const [text, value] of Object.entries(servers))
    assert.deepEqual(parseServer(text), { ok: true, value });
  for (const text of ['http://10.0.0.10:6443', 'https://', 'two words'])
    assert.equal(parseServer(text).ok, false);
});

test("127.0.0.1 in the administrator's kubeconfig becomes the address of this host", () => {
  const own = '10.0.0.11' as Ip;
  assert.equal(reachableUrl('https://127.0.0.1:6443', own), 'https://10.0.0.11:6443');
  assert.equal(reachableUrl('https://localhost:6443', '2001:db8::1' as Ip), 'https://[2001:db8::1]:6443');
  assert.equal(reachableUrl('https://10.0.0.10:6443', own), 'https://10.0.0.10:6443');
});

test('a command to copy has its values quoted', () => {
  assert.equal(shellQuote('/etc/kubernetes/admin.conf'), '/etc/kubernetes/admin.conf');
  assert.equal(shellQuote("/root/it's mine"), "'/root/it'\\''s mine'");
});

test('for a VIP with the prefix length of its LAN, setup proposes the VIP and not the LAN', () => {
  const read = parseAddresses('192.0.2.200/24');
  assert.equal(read.ok ? 'accepted' : read.error.suggestion, '192.0.2.200');
});
