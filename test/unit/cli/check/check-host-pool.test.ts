import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkHostPool } from '../../../../src/cli/check/check-host-pool.ts';
import { parseConfig } from '../../../../src/config/parse.ts';
import { ETH0, link } from '../../../support/fake-host.ts';

function remarks(pool: string, linkName: string): readonly string[] {
  const parsed = parseConfig(`[[pool]]\n${pool}\n`, 'f', { hostName: 'edge' });
  assert(parsed.ok);
  const section = checkHostPool(parsed.value.config, { links: [link(ETH0, linkName)] });
  return section.remarks.map(({ severity, text }) => `${severity}: ${text}`);
}

test('checkHostPool() warns on a Cilium node until the operator sets cilium_lb_ipam', () => {
  const host = 'addresses = ["host"]';
  assert.match(
    remarks(host, 'cilium_host').join(),
    /^warning: .*defaultLBServiceIPAM=none.*cilium_lb_ipam = "none"/,
  );
  assert.deepEqual(remarks(`${host}\ncilium_lb_ipam = "none"`, 'cilium_host'), []);
  assert.deepEqual(remarks(host, 'eth0'), []);
  assert.deepEqual(remarks('addresses = ["192.0.2.0/24"]', 'cilium_host'), []);
});
