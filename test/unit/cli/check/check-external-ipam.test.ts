import assert from 'node:assert/strict';
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkExternalIpams } from '../../../../src/cli/check/check-external-ipam.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { NetBoxServer } from '../../../support/stand-ins/netbox.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

test('checkExternalIpams() reads each external IPAM and writes nothing', async (context) => {
  const server = new NetBoxServer();
  const url = await server.listen();
  context.after(() => server.close());
  server.add({ address: '192.0.2.1/24' });
  const file = join(temporaryDirectory(context), 'token');
  writeFileSync(file, '0123456789abcdef', { mode: 0o640 });
  const register = `[[ipam]]\nname = "netbox"\ntype = "netbox"\nurl = "${url}"\ntoken_file = "${file}"\nowner = "edge-1"\n`;
  const said = async (pool: string, isOffline = false): Promise<readonly string[]> => {
    const text = `${register}[[pool]]\naddresses = ["192.0.2.0/29"]\n${pool}`;
    const parsed = parseConfig(text, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok);
    const { remarks } = await checkExternalIpams(parsed.value.config, isOffline, process.getgid?.());
    return remarks.map(
      (each) => `${each.severity}: ${each.text.replaceAll(file, 'FILE').replace(url, 'URL')}`,
    );
  };
  const used = 'ipam = "netbox"\n';
  assert.deepEqual(await said(''), [
    'warning: No pool has ipam = "netbox", so lbd does not use this external IPAM.',
  ]);
  assert.deepEqual(await said(used, true), [
    'note: FILE contains a token.',
    'unseen: whether netbox is reachable, because of --offline.',
  ]);
  assert.equal(server.requests.length, 0);
  assert.deepEqual(await said(used), [
    'note: FILE contains a token.',
    'note: netbox is reachable and has 1 record in or near its pools.',
  ]);
  server.isReadOnly = true;
  assert.match(
    (await said(used))[1] ?? '',
    /^error: netbox is reachable, but its token lacks the permission/,
  );
  server.failure = { status: 403, text: 'no' };
  assert.match((await said(used))[1] ?? '', /^error: netbox \(URL\): .* 403, .* from its pools\.$/);
  assert.ok(server.requests.every((request) => /^(?:GET|OPTIONS) /.test(request)));
  for (const quoted of ['"0123456789abcdef"', 'token=0123456789abcdef']) {
    writeFileSync(file, `${quoted}\n`);
    assert.match((await said(used)).join(), /^warning: FILE contains a token with quotes [^\d]*$/);
  }
  chmodSync(file, 0o644);
  assert.match((await said(used)).join(), /^error: FILE: .*mode 0644/);
});
