import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withLinkType } from '../../../../../src/iface/io/netlink/link-type.ts';
import type { Link } from '../../../../../src/iface/types.ts';
import { ETH0, link } from '../../../../support/fake-host.ts';

const NIC = link(ETH0, 'uplink', { kind: undefined });

function isWireless(nic: Link, uevent: string): boolean | undefined {
  const message = withLinkType(
    { kind: 'link', event: 'new', link: nic, sequence: 0, portId: 0, interrupted: false },
    (path) => (path === '/sys/class/net/uplink/uevent' ? uevent : ''),
  );
  assert.ok(message.kind === 'link');
  return message.link.isWireless;
}

test('withLinkType() tells Wi-Fi from other NICs by the device type in sysfs', () => {
  assert.equal(isWireless(NIC, `DEVTYPE=wlan\nINTERFACE=uplink\nIFINDEX=${ETH0}\n`), true);
  assert.equal(isWireless(NIC, `DEVTYPE=wwan\nINTERFACE=uplink\nIFINDEX=${ETH0}\n`), false);
  assert.equal(isWireless(NIC, `INTERFACE=uplink\nIFINDEX=${ETH0}\n`), false);
});

test('withLinkType() leaves the type unknown if sysfs has no such NIC, or another by that name', () => {
  assert.equal(isWireless(NIC, ''), undefined);
  assert.equal(isWireless(NIC, `DEVTYPE=wlan\nINTERFACE=uplink\nIFINDEX=${ETH0}0\n`), undefined);
});

test("withLinkType() does not read sysfs for virtual links, such as the pods'", () => {
  assert.equal(isWireless({ ...NIC, kind: 'veth' }, `INTERFACE=uplink\nIFINDEX=${ETH0}\n`), undefined);
});
