import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkCiliumLocalPods } from '../../../../src/cli/check/check-cilium-local-pods.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { dmzHost, type HostCase } from '../../../support/dmz-host.ts';
import { defaultRoute, ETH1 } from '../../../support/fake-host.ts';

function text(host: HostCase, hasBpfHostRouting: boolean | undefined, isStrict: boolean): string {
  const { config, observed } = dmzHost(host);
  return checkCiliumLocalPods(config, observed, hasBpfHostRouting, () => isStrict)
    .map((remark) => remark.text)
    .join('\n');
}

test('a closed NIC gets a warning unless Cilium has BPF host routing', () => {
  assert.match(text({}, false, false), /^Because .* lbd's filter drops connections from eth1 .*$/);
  assert.match(text({}, undefined, false), /^If /);
  assert.equal(text({}, true, true), '');
});

test('a strict rp_filter gets a warning unless its NIC has the default route', () => {
  const onEth1 = ['10.1.0.2/24'];
  assert.match(text({ onEth1 }, false, true), /^Because .* rp_filter = 1 on eth1 .*$/);
  assert.equal(text({ onEth1 }, false, false), '');
  assert.equal(text({ onEth1, routes: [defaultRoute(ETH1, '10.1.0.1' as Ip)] }, false, true), '');
});
