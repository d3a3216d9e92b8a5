/** Status, the condition `Announced` and the status ConfigMap agree with the kernels (safety rule 13). */

import { hasRequestedVips } from './allocation.ts';
import type { Complaint, View } from './types.ts';
import { conditionOf, forService, named, vipsOf } from './view.ts';

export function* judgeElection({ model, statuses, vips }: View): Generator<Complaint> {
  const allocators = statuses
    .filter(({ kubernetes }) => kubernetes.allocator.self)
    .map(({ host }) => host.name);
  if (allocators.length !== 1) yield { kind: 'status', text: `the allocator is ${named(allocators)}` };
  for (const {
    host: { name: host },
    election,
  } of statuses) {
    if (election === undefined) continue;
    for (const { name, isDrained } of model.running) {
      const member = election.members.find((each) => each.name === name);
      if (member?.state !== 'alive' || member.drained !== isDrained)
        yield {
          kind: 'status',
          text: `${host} lists ${name} as ${member?.state}, drained: ${member?.drained}`,
        };
    }
    for (const { ip, holders } of vips.filter(({ pool }) => pool !== 'routed')) {
      const owners = election.owners.filter(
        (each) => each.ip === ip && ['mine', 'theirs'].includes(each.state),
      );
      const owner = named(owners.flatMap((each) => each.owner ?? []));
      if (owner !== named(holders))
        yield { kind: 'status', text: `${ip} is on ${named(holders)}, but ${host} names ${owner}` };
    }
  }
}

export function* judgeAnnounced(view: View): Generator<Complaint> {
  for (const service of view.services) {
    const { name } = service.metadata;
    const vips = vipsOf(view, name).map((vip) => forService(vip, name));
    const isHeld = vips.length > 0 && vips.every(({ holders }) => holders.length > 0);
    if (isHeld && (view.model.backends(name).length === 0 || vips.some((vip) => vip.isUnspecified))) continue;
    const isServed =
      isHeld && vips.every(({ sharers, allowed }) => sharers === undefined || allowed.length > 0);
    const where = `${name} has [${vips.map(({ ip, holders }) => `${ip} on ${named(holders)}`)}]`;
    const { status, reason: cause, message = '' } = conditionOf(service, 'Announced') ?? {};
    const lacksRoute = view.model.config.noBgp && vips.some(({ pool }) => pool === 'routed');
    const namesOwners = vips.every(
      ({ pool, holders }) => pool === 'routed' || message.includes(named(holders)),
    );
    const isWrong = status === 'True' ? !isServed || !namesOwners : isServed;
    if (cause === 'NoRoute' ? !lacksRoute : isWrong)
      yield { kind: 'condition', text: `${where}, but Announced is ${status} (${message})` };
    const kind = hasRequestedVips(view.model, service) ? 'status' : 'request-status';
    for (const { host, services } of view.statuses) {
      const { state, reason = 'no reason' } = services.find((each) => each.name === `default/${name}`) ?? {};
      if ((state === 'announced') !== isServed)
        yield { kind, host: host.name, text: `${where}, but is ${state} for ${host.name} (${reason})` };
    }
  }
}

export function* judgePublished({ model, published, vips }: View): Generator<Complaint> {
  for (const { ip } of published)
    if (ip && !vips.some((vip) => vip.ip === ip))
      yield { kind: 'status-map', text: `it lists ${ip}, which is not in use` };
  for (const { ip, pool, holders, isUnspecified } of vips) {
    const { mode, state, owner } = published.find((each) => each.ip === ip) ?? {};
    // Without a standby, a dead owner stays listed.
    const owners = model.hosts.filter(
      (host) => host.name === owner && (host.state === 'running' || state === 'announced'),
    );
    const hasOwner = isUnspecified || named(owners.map(({ name }) => name)) === named(holders);
    if (pool === 'routed' ? mode !== 'routed' : mode === undefined || !hasOwner)
      yield {
        kind: 'status-map',
        text: `${ip} is on ${named(holders)}, but is listed as ${mode}, ${state}, on ${owner}`,
      };
  }
}
