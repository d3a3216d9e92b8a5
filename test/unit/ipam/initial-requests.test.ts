import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { wantedConditions } from '../../../src/daemon/status/conditions.ts';
import { ALLOCATED, type Service } from '../../../src/kube/types.ts';
import { isRecordedVip, sharingRecordIn, sourceIn, withSource } from '../../../src/lib/allocated-message.ts';
import { allocationOf, brief, ip, pool, run, type ServiceChange, service } from './fixtures.ts';

const POOLS = [
  pool('default', ['192.0.2.0/28', '2001:db8::/124']),
  pool('public', ['198.51.100.0/29'], false),
];
const ADDRESS = 'metallb.io/loadBalancerIPs';
const POOL = 'metallb.io/address-pool';
const compat = ['metallb', 'kube-vip'] as const;

function web(annotations: Service['annotations'], change: ServiceChange = {}): Service {
  return service('web', { annotations, status: ['192.0.2.9'], ...change });
}

function allocated(one: Service) {
  return allocationOf(run(POOLS, [one], { compat }), 'web');
}

function reassigned(one: Service, keepsOld = false): string {
  const renumberings = new Map([[one.key, { old: new Set([ip('192.0.2.9')]), keepsOld }]]);
  return brief(allocationOf(run(POOLS, [one], { compat, renumberings }), 'web'));
}

describe('a request that applies only to the first allocation', () => {
  const unmatched: readonly (readonly [string, Service, string])[] = [
    [`${ADDRESS} requests 192.0.2.3`, web({ [ADDRESS]: '192.0.2.3' }), 'addresses'],
    [`${ADDRESS} requests 192.0.2.4`, web({ [ADDRESS]: '192.0.2.9,192.0.2.4' }), 'addresses'],
    [`${ADDRESS} requests 192.0.2.5`, web({ [ADDRESS]: '192.0.2.5', 'lbd.io/pool': 'default' }), 'addresses'],
    ['spec.externalIPs requests 192.0.2.3', web({}, { externalIps: [ip('192.0.2.3')] }), 'addresses'],
    [`${POOL} requests pool "public"`, web({ [POOL]: 'public' }), 'pool'],
    [
      'kube-vip.io/loadbalancerIPs: 0.0.0.0 requests a DHCP pool',
      web({ 'kube-vip.io/loadbalancerIPs': '0.0.0.0' }),
      'pool',
    ],
  ];
  for (const [request, one, annotation] of unmatched)
    it(`keeps the VIP, and says what to do, if ${request}`, () => {
      const allocation = allocated(one);
      assert.equal(brief(allocation), 'settled 192.0.2.9 !annotation-ignored');
      const reason = `${request}, but applies only to the first allocation: to change the VIP, set lbd.io/${annotation} or run "lbctl reassign default/web"`;
      assert.equal('explain' in allocation && allocation.explain, `already has 192.0.2.9; ${reason}`);
    });

  it('keeps the VIP, and names the mistake, if the address is mistyped', () => {
    const allocation = allocated(web({ [ADDRESS]: '192.0.2.261' }));
    assert.equal(brief(allocation), 'settled 192.0.2.9 !annotation-ignored');
    assert.match('explain' in allocation ? allocation.explain : '', /192\.0\.2\.261.*set lbd\.io\/addresses/);
  });

  it('says that it overrides an edited spec.loadBalancerIP', () => {
    const allocation = allocated(web({ [ADDRESS]: '192.0.2.9' }, { loadBalancerIp: '192.0.2.3' }));
    assert.equal(brief(allocation), 'settled 192.0.2.9 !annotation-ignored');
    assert.match('explain' in allocation ? allocation.explain : '', /requests 192\.0\.2\.3, but metallb/);
  });

  const quiet: Readonly<Record<string, Service>> = {
    'the address matches': web({ [ADDRESS]: '192.0.2.9' }),
    'spec.loadBalancerIP matches too': web({ [ADDRESS]: '192.0.2.9' }, { loadBalancerIp: '192.0.2.9' }),
    'the pool matches': web({ [POOL]: 'default' }),
    'the VIP is outside all pools': web({ [POOL]: 'public' }, { status: ['203.0.113.1'] }),
    'the external IP is outside all pools': web({}, { externalIps: [ip('203.0.113.1')] }),
    'lbd.io/addresses is set': web({
      [ADDRESS]: '192.0.2.3',
      [POOL]: 'public',
      'lbd.io/addresses': '192.0.2.9',
    }),
    'lbd.io/pool excludes the address': web({ [ADDRESS]: '198.51.100.1', 'lbd.io/pool': 'default' }),
    'the Service is new': web({ [ADDRESS]: '192.0.2.3' }, { status: [] }),
    '--keep-old has left the old VIP': web({ [POOL]: 'public' }, { status: ['198.51.100.0', '192.0.2.9'] }),
  };
  for (const [situation, one] of Object.entries(quiet))
    it(`gives no warning if ${situation}`, () => {
      assert.match(brief(allocated(one)), /^(settled|assign) [^!]+$/);
    });

  it('is granted by lbctl reassign, without a warning', () => {
    assert.equal(reassigned(web({ [ADDRESS]: '192.0.2.3' })), 'assign 192.0.2.3');
    assert.equal(reassigned(web({ [ADDRESS]: '192.0.2.3' }), true), 'assign 192.0.2.3 192.0.2.9');
    assert.equal(reassigned(web({ [ADDRESS]: '192.0.2.3', 'lbd.io/pool': 'default' })), 'assign 192.0.2.3');
    assert.equal(reassigned(web({ [POOL]: 'public' })), 'assign 198.51.100.0');
  });

  it('is granted by lbctl reassign if the VIP of the other IP family stays', () => {
    const dualStack = web(
      { [ADDRESS]: '192.0.2.3,2001:db8::5' },
      { ipFamilyPolicy: 'RequireDualStack', status: ['192.0.2.9', '2001:db8::5'] },
    );
    assert.equal(reassigned(dualStack), 'assign 192.0.2.3 2001:db8::5');
  });

  it('leaves Allocated True, with the records that other hosts read from its message', () => {
    const one = web({ [ADDRESS]: '192.0.2.3', 'metallb.io/allow-shared-ip': 'k', 'lbd.io/spread': 'x' });
    const wanted = wantedConditions(one, allocated(one), () => ({ kind: 'served', location: 'on h1' }));
    const plain = wanted?.[ALLOCATED] ?? assert.fail();
    const condition = { ...plain, message: withSource(plain.message, 'pool default 192.0.2.0/28', 1_024) };
    assert.deepEqual([condition.status, condition.reason], ['True', 'AnnotationIgnored']);
    assert.match(condition.message, /lbd\.io\/spread.*requests 192\.0\.2\.3/);
    assert.equal(sourceIn(condition), 'pool default 192.0.2.0/28');
    assert.equal(sharingRecordIn(condition), 'ports TCP/80; sharing key k');
    assert.ok(isRecordedVip(condition, ip('192.0.2.9')) && !isRecordedVip(condition, ip('192.0.2.3')));
  });
});
