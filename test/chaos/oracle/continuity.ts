/** What must last from one check to the next: the VIPs of Services, and idle TCP connections that lbd keeps. */

import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import type { Agent } from '../lab/agent.ts';
import { familyOf, hostAt } from '../plan/addresses.ts';
import { DISRUPTIONS } from '../plan/model.ts';
import type { Step } from '../plan/steps.ts';
import { hasRequestedVips } from './allocation.ts';
import { entryOf, mustAnswer } from './traffic.ts';
import type { Complaint, View } from './types.ts';
import { conditionOf } from './view.ts';

const MAX_CONNECTIONS = 200;

type Connection = {
  readonly id: number;
  readonly service: string;
  readonly ip: string;
  readonly entry: string;
  readonly pod: string | undefined;
};
/** All versions of a Service that the API server has had, oldest first. */
type Versions = (service: string) => readonly ServiceObject[];

export class Continuity {
  readonly #client: Agent;
  readonly #versionsOf: Versions;
  #granted: readonly {
    readonly name: string;
    readonly ips: readonly string[];
    readonly versions: number;
    readonly isShared: boolean;
  }[] = [];
  #connections: readonly Connection[] = [];
  #previousVips: View['vips'] = [];
  #playedSteps = 0;
  #lastId = 0;

  constructor(client: Agent, versionsOf: Versions) {
    this.#client = client;
    this.#versionsOf = versionsOf;
  }

  /** Call it once per check, when the cluster is at rest. */
  async judge(view: View): Promise<readonly Complaint[]> {
    const steps = view.model.history.slice(this.#playedSteps);
    const complaints = [...this.#judgeVips(steps), ...(await this.#judgeConnections(view, steps))];
    this.#playedSteps += steps.length;
    this.#previousVips = view.vips;
    // lbd may grant a refused request at any time, and so change the VIP.
    this.#granted = view.services
      .filter((service) => conditionOf(service, 'Allocated')?.reason === 'Allocated')
      .filter((service) => hasRequestedVips(view.model, service))
      .map((service) => {
        const { name } = service.metadata;
        return {
          name,
          ips: addressesOf(service),
          versions: this.#versionsOf(name).length,
          isShared: 'key' in view.model.service(name),
        };
      });
    return complaints;
  }

  *#judgeVips(steps: readonly Step[]): Generator<Complaint> {
    for (const { name, ips, versions, isShared } of this.#granted) {
      if (edits(steps, name, isShared ? ['key', 'ports', 'protocols'] : [])) continue;
      const since = this.#versionsOf(name).slice(versions);
      for (const ip of ips.filter((each) => familyOf(each) === 'v4' || !edits(steps, name, ['dual'])))
        if (since.some((version) => !addressesOf(version).includes(ip)))
          yield { kind: 'renumbered', text: `${name} has lost ${ip}` };
    }
  }

  async #judgeConnections({ model, vips }: View, steps: readonly Step[]): Promise<readonly Complaint[]> {
    const { keepRouted, noKeep } = model.config;
    const hasRing = keepRouted || !noKeep;
    const targets = vips
      .filter(({ pool }) => (pool === 'routed' ? hasRing : !noKeep))
      .filter(() => !model.hasFault('no-forward'))
      .flatMap((vip) =>
        vip.services
          .filter((name) => mustAnswer(model, vip, name))
          .map((service) => ({ ip: vip.ip, service })),
      );
    const lasting = this.#connections
      .filter(
        (each) =>
          targets.some(({ ip, service }) => ip === each.ip && service === each.service) &&
          !this.#mayBreak(each, steps),
      )
      .slice(-MAX_CONNECTIONS);
    await Promise.all(
      this.#connections
        .filter((each) => !lasting.includes(each))
        .map(({ id }) => this.#client({ kind: 'close', kept: id })),
    );
    const complaints = await Promise.all(
      lasting.map(async ({ id, service, ip, entry, pod }) => {
        const { error } = await this.#client({ kind: 'reuse', kept: id });
        return error === undefined
          ? []
          : {
              kind: 'connection',
              text: `to ${service} at ${ip}, through ${entry} to a pod on ${pod}: ${error}`,
            };
      }),
    );
    const opened = await Promise.all(
      targets.flatMap(({ ip, service }) =>
        model
          .ports(service)
          .filter(({ protocol }) => protocol === 'TCP')
          .map(({ port }) => this.#open(service, ip, port)),
      ),
    );
    this.#connections = [...lasting, ...opened.flat()];
    return complaints.flat();
  }

  async #open(service: string, ip: string, port: number): Promise<readonly Connection[]> {
    const id = ++this.#lastId;
    const reply = await this.#client({ kind: 'connect', protocol: 'TCP', ip, port, keepAs: id });
    if (reply.server !== undefined)
      return [{ id, service, ip, entry: entryOf(reply), pod: hostAt(reply.server) }];
    await this.#client({ kind: 'close', kept: id });
    return [];
  }

  #mayBreak({ service, ip, entry, pod }: Connection, steps: readonly Step[]): boolean {
    // A forwarded connection may pass through any host.
    const isForwarded = !this.#previousVips.some(
      (vip) => vip.ip === ip && vip.pool !== 'routed' && vip.holders.includes(entry),
    );
    return (
      edits(steps, service, ['key', 'ports', 'protocols', 'dual']) ||
      steps.some(
        ({ verb, target, settings }) =>
          'noKeep' in settings ||
          'keepRouted' in settings ||
          (DISRUPTIONS.includes(verb) && (isForwarded || target === entry || target === pod)),
      )
    );
  }
}

/** Whether a step deletes the Service, asks for another VIP, or changes one of `moreKeys`. */
function edits(steps: readonly Step[], service: string, moreKeys: readonly string[]): boolean {
  const keys = ['pool', 'ip', 'type', ...moreKeys];
  return steps.some(
    ({ verb, target, settings }) =>
      target === service && (verb !== 'service' || keys.some((key) => key in settings)),
  );
}
