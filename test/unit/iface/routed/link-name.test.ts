import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  calicoWarning,
  chooseRoutedLinkName,
  isCalicoLink,
  type LinkNameInput,
} from '../../../../src/iface/routed/link-name.ts';
import { routedLinkMac } from '../../../../src/iface/routed/routed-link.ts';
import type { Link } from '../../../../src/iface/types.ts';

const DEFAULT: LinkNameInput = {
  configuredName: 'kube-lb0',
  isNameConfigured: false,
  links: [],
  savedName: undefined,
  hasCalico: false,
};

function choose(facts: Partial<LinkNameInput>): string {
  return chooseRoutedLinkName({ ...DEFAULT, ...facts });
}

function own(name: string): Pick<Link, 'name' | 'kind' | 'mac'> {
  return { name, kind: 'dummy', mac: routedLinkMac(undefined) };
}

test('chooseRoutedLinkName() avoids kube-lb0 with Calico, unless that name is configured or already in use', () => {
  assert.equal(choose({}), 'kube-lb0');
  assert.equal(choose({ hasCalico: true }), 'dummy-lb0');
  assert.equal(choose({ hasCalico: true, isNameConfigured: true }), 'kube-lb0');
  assert.equal(choose({ hasCalico: true, links: [own('kube-lb0')] }), 'kube-lb0');
  assert.equal(choose({ hasCalico: true, savedName: 'kube-lb0' }), 'kube-lb0', 'after a boot');
  assert.equal(
    choose({ hasCalico: true, links: [{ name: 'kube-lb0', kind: 'dummy', mac: undefined }] }),
    'dummy-lb0',
    "another's",
  );
});

test('chooseRoutedLinkName() keeps dummy-lb0 when Calico is not seen, as it is after a boot', () => {
  assert.equal(choose({ links: [own('dummy-lb0')] }), 'dummy-lb0');
  assert.equal(choose({ savedName: 'dummy-lb0' }), 'dummy-lb0');
  assert.equal(choose({ savedName: 'dummy-lb0', isNameConfigured: true }), 'kube-lb0');
  assert.equal(choose({ savedName: 'lb1' }), 'kube-lb0', 'the name of a former configuration');
});

test('isCalicoLink() knows the links of Calico by name', () => {
  const ofPods = ['cali12d4a061371', 'califfffffffff0'];
  const ofTunnels = [
    'vxlan.calico',
    'vxlan-v6.calico',
    'wireguard.cali',
    'wg-v6.cali',
    'bpfin.cali',
    'bpfout.cali',
  ];
  for (const name of [...ofPods, ...ofTunnels]) assert.ok(isCalicoLink({ name }), name);
  const others = [
    'eth0',
    'tunl0',
    'flannel.1',
    'cilium_host',
    'kube-lb0',
    'california',
    'calico',
    'calibre0',
  ];
  for (const name of others) assert.ok(!isCalicoLink({ name }), name);
});

test('calicoWarning() names both remedies until the configuration names a link', () => {
  for (const [name, isConfigured, isInUse] of [
    ['kube-lb0', false, true],
    ['kube-lb0', true, false],
    ['dummy-lb0', false, false],
    ['dummy-lb0', false, true],
  ] as const) {
    const text = calicoWarning(name, isConfigured, isInUse) ?? '';
    assert.match(text, /\[virtual\] interface = "dummy-lb0"/);
    assert.match(text, /IP_AUTODETECTION_METHOD=kubernetes-internal-ip/);
  }
  assert.equal(calicoWarning('dummy-lb0', true, false), undefined);
  assert.equal(calicoWarning('kube-lb0', true, true), undefined);
});
