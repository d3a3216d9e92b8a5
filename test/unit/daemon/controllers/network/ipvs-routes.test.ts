import assert from 'node:assert/strict';
import { test } from 'node:test';
import { proxiedVips } from '../../../../../src/daemon/controllers/network/ipvs-routes.ts';
import type { Service, ServiceKey } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';

const VIP = '10.0.0.200' as Ip;
type User = Pick<Service, 'labels' | 'ingress'>;

function user(ipMode = 'VIP', labels = {}): User {
  return { labels, ingress: [{ ip: VIP, hostname: undefined, ipMode }] };
}

function isProxied(users: readonly User[], areServicesListed = true, ip = VIP): boolean | undefined {
  const services = new Map(users.map((each, index) => [`default/s${index}` as ServiceKey, each]));
  const addresses = [{ ip: VIP, services: [...services.keys()] }];
  return proxiedVips({ addresses, areServicesListed }, () => services)(ip);
}

test('proxiedVips() accepts only VIPs that kube-proxy serves for some Service', () => {
  const ignored = user('VIP', { 'service.kubernetes.io/service-proxy-name': 'other' });
  assert.equal(isProxied([user()]), true);
  assert.equal(isProxied([ignored, user()]), true);
  for (const users of [[], [ignored], [user('Proxy')]]) assert.equal(isProxied(users), false);
  assert.equal(isProxied([user()], true, '10.0.0.201' as Ip), false);
});

test('proxiedVips() rules nothing out until the Services are listed', () => {
  assert.equal(isProxied([user()], false), true);
  assert.equal(isProxied([], false), undefined);
});
