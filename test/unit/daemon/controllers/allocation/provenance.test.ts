import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Provenance } from '../../../../../src/daemon/controllers/allocation/provenance.ts';
import { wantedConditions } from '../../../../../src/daemon/status/conditions.ts';
import { FormerAddresses } from '../../../../../src/ipam/former-addresses.ts';
import { ALLOCATED, type Service, TAKEN_OVER } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { allocationOf, pool, run, service, summary } from '../../../ipam/fixtures.ts';

const POOLS = [pool('default', ['192.0.2.0/28'])];
/** In no pool. */
const ELSEWHERE = '198.51.100.7' as Ip;
const OTHERS = service('web', { status: [ELSEWHERE], ingressManager: 'cloud-controller' });
const BY_NAME = {
  ...service('web', { ingress: [{ ip: undefined, hostname: 'lb.example', ipMode: undefined }] }),
  ingressManager: 'cloud-controller',
};
const ALLOCATED_BY_LBD = {
  status: 'True',
  reason: 'Allocated',
  message: `The Service has ${ELSEWHERE}`,
} as const;

/** What lbd decides about a Service. `recorded`: its address is in the record of this host. */
function decide(
  one: Service,
  { recorded = false, answered = false }: { readonly recorded?: boolean; readonly answered?: boolean } = {},
): { readonly is: string | undefined; readonly former: FormerAddresses } {
  const uid = one.uid;
  const former = new FormerAddresses(recorded ? [{ service: one.key, uid, addresses: [ELSEWHERE] }] : []);
  const provenance = new Provenance(
    () => former,
    () => answered,
  );
  const result = run(POOLS, [one], { former, isForeign: (each, ip) => provenance.isForeign(each, ip) });
  return { is: summary(result)['web'], former };
}

const KEPT = `settled ${ELSEWHERE}`;

for (const [what, one, options, is] of [
  ['that another controller serves is left alone', OTHERS, {}, undefined],
  [
    'that another controller serves is left alone, although an older lbd wrote its condition',
    { ...OTHERS, conditions: { [ALLOCATED]: ALLOCATED_BY_LBD } },
    {},
    undefined,
  ],
  ['that another controller serves by a host name is left alone', BY_NAME, {}, undefined],
  [
    'gets its address back when another controller wrote a host name over it',
    BY_NAME,
    { recorded: true },
    `assign ${ELSEWHERE}`,
  ],
  ['keeps an address that lbd wrote when its pool is gone', { ...OTHERS, isIngressOwn: true }, {}, KEPT],
  [
    'keeps an address that lbd took over from another load balancer when its pool is gone',
    { ...OTHERS, conditions: { [ALLOCATED]: { ...ALLOCATED_BY_LBD, reason: TAKEN_OVER } } },
    { answered: true },
    KEPT,
  ],
  ['keeps an address that an older lbd recorded', OTHERS, { recorded: true }, KEPT],
  [
    'is left alone when another machine answers for the address that an older lbd recorded',
    OTHERS,
    { recorded: true, answered: true },
    undefined,
  ],
] as const) {
  test(`a Service ${what}`, () => {
    assert.equal(decide(one as Service, options).is, is);
  });
}

test('a VIP that another machine has used is not taken when that machine stops replying', () => {
  const { former } = decide(OTHERS, { recorded: true, answered: true });
  const provenance = new Provenance(
    () => former,
    () => false,
  );
  assert.ok(provenance.isForeign(OTHERS, ELSEWHERE));
});

test('a Service gets its VIP back after another controller overwrote it', () => {
  const former = new FormerAddresses([
    { service: OTHERS.key, uid: OTHERS.uid, addresses: ['192.0.2.3' as Ip] },
  ]);
  const result = run(POOLS, [OTHERS], { former, isForeign: () => true });
  assert.equal(summary(result)['web'], 'assign 192.0.2.3');
});

test("a Service's condition records that lbd adopted its VIP, even after the VIP has left the pools", () => {
  const migrated = service('web', { status: ['192.0.2.3'], ingressManager: 'controller' });
  const reason = (one: Service, pools = POOLS) =>
    wantedConditions(one, allocationOf(run(pools, [one]), 'web'), () => ({
      kind: 'served',
      location: 'on h1',
    }))?.[ALLOCATED]?.reason;
  assert.equal(reason(migrated), TAKEN_OVER);
  assert.equal(reason({ ...migrated, isIngressOwn: true }), 'Allocated');
  const marked = { ...migrated, conditions: { [ALLOCATED]: { ...ALLOCATED_BY_LBD, reason: TAKEN_OVER } } };
  assert.equal(reason(marked, []), TAKEN_OVER);
  const restored = { ...service('web', { status: ['192.0.2.3'] }), conditions: marked.conditions };
  assert.equal(reason(restored, []), TAKEN_OVER, 'a backup has no field managers');
  assert.equal(reason(migrated, []), 'Allocated', 'only a record says that it is of lbd');
  const misspelt = { ...migrated, annotations: { 'lbd.io/adresses': '192.0.2.3' } };
  assert.equal(reason(misspelt), TAKEN_OVER, 'with a remark in its message');
});
