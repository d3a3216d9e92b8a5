/** Messages on why lbd does not manage a Service, with the command that moves it to lbd. For status, `explain`, Events and `lbd check`. */

import type { IgnoredService } from '../../ipam/types.ts';
import type { Service } from '../../kube/types.ts';
import { ignoringAnnotation, type ServedClasses, servedClasses } from '../../lib/compat.ts';
import { formatPrefix } from '../../lib/ip.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { Advice } from '../types.ts';

/** The most entries of a Service's `status.loadBalancer.ingress` that a message names. It gives a count of the rest. */
const MAX_ENTRIES_NAMED = 2;
/** The most loadBalancerSourceRanges in a suggested `kubectl patch` command. With more, lbd suggests recreating the Service. */
export const MAX_RANGES_IN_COMMAND = 64;

/** Whether the Service explicitly requests another load balancer. Otherwise it is probably left over from a previous one. */
export function requestsOtherLb({ cause }: Pick<IgnoredService, 'cause'>): boolean {
  return cause === 'class' || cause === 'annotation';
}

export function unmanagedMessage(unmanaged: IgnoredService, served: ServedClasses): Advice {
  const { service, cause } = unmanaged;
  switch (cause) {
    case 'class':
      return classMessage(service, served);
    case 'annotation':
      return {
        reason: `its annotation ${ignoringAnnotation(service, served)} assigns it to another load balancer`,
        advice: 'To move it to lbd, run',
        command: [...unannotateCommands(service, served), ...clearForeignCommands(unmanaged)].join(' && '),
      };
    case 'foreign-address':
    case 'host-name': {
      const writer = service.ingressManager === undefined ? '' : ` (${service.ingressManager})`;
      const what = cause === 'host-name' ? 'a hostname' : 'an IP outside all pools';
      return {
        reason: `another controller${writer} wrote ${what} to its status: ${ingressText(service)}`,
        advice: 'If that controller no longer serves it, get a VIP from lbd with',
        command: clearStatusCommand(service),
      };
    }
    case 'deleting':
      return (
        finalizerMessage(service) ?? {
          reason: 'it is being deleted and is waiting for a finalizer',
          advice: 'To get a VIP, recreate it',
        }
      );
    default:
      return cause satisfies never;
  }
}

/** The message about another load balancer's finalizer on the Service; undefined if there is none. */
export function finalizerMessage(
  service: Pick<Service, 'namespace' | 'name' | 'deleting' | 'foreignFinalizers'>,
): Advice | undefined {
  const { foreignFinalizers = [], deleting } = service;
  if (foreignFinalizers.length === 0) return undefined;
  const effect = deleting ? 'blocks its deletion' : 'will block its deletion';
  return {
    reason: `another load balancer's finalizer ${effect}: ${foreignFinalizers.join(', ')}`,
    advice: 'If that load balancer is gone, run',
    command: patchCommand(service, {
      metadata: { '$deleteFromPrimitiveList/finalizers': foreignFinalizers },
    }),
  };
}

/** Joins the reason, the advice and its shell command into one line, with the command last so that it is easy to copy. */
export function inOneLine({ reason, advice, command }: Advice): string {
  return `${reason}. ${advice}${command === undefined ? '' : `: ${command}`}`;
}

/**
 * The message for a Service with another loadBalancerClass, with the command that moves it to lbd. The class can change only together
 * with the Service type. So the command switches the type briefly, which also clears the status. It then restores the LoadBalancer
 * fields.
 */
function classMessage(service: Service, served: ServedClasses): Advice {
  const ownClasses = servedClasses(served).map(className).join(' or ');
  const reason = `it has ${className(service.loadBalancerClass)}, and this lbd serves Services with ${ownClasses}`;
  const ranges = service.sourceRanges?.map(formatPrefix);
  if (ranges !== undefined && (ranges.length === 0 || ranges.length > MAX_RANGES_IN_COMMAND))
    return { reason, advice: `To move it to lbd, recreate it with ${className(served.loadBalancerClass)}` };
  // The temporary type is NodePort if the Service has node ports. Otherwise it is ClusterIP, so that none are allocated.
  const hasNodePorts = service.ports.every(({ nodePort }) => nodePort !== undefined);
  const interimSpec = {
    type: hasNodePorts ? 'NodePort' : 'ClusterIP',
    loadBalancerSourceRanges: ranges && null,
  };
  const spec = {
    type: 'LoadBalancer',
    loadBalancerClass: served.loadBalancerClass,
    loadBalancerSourceRanges: ranges,
    ...(!hasNodePorts && {
      allocateLoadBalancerNodePorts: false,
      externalTrafficPolicy: service.externalTrafficPolicy,
    }),
  };
  const patches = [patchCommand(service, { spec: interimSpec }), patchCommand(service, { spec })];
  return {
    reason,
    advice: 'To release its current IP and move it to lbd, run',
    command: [...unannotateCommands(service, served), ...patches].join(' && '),
  };
}

function className(name: string | undefined): string {
  return name === undefined ? 'no loadBalancerClass' : `loadBalancerClass "${name}"`;
}

function unannotateCommands(service: Service, served: ServedClasses): readonly string[] {
  const name = ignoringAnnotation(service, served);
  return name === undefined ? [] : [`kubectl annotate ${kubectlTargetOf(service)} ${name}-`];
}

/** The command that clears the Service's status, if needed. lbd adopts an address that is in its pools or that it wrote itself. */
function clearForeignCommands({ service, hasPoolAddress }: IgnoredService): readonly string[] {
  return service.ingress.length === 0 || hasPoolAddress || service.isIngressOwn
    ? []
    : [clearStatusCommand(service)];
}

function clearStatusCommand(service: Service): string {
  return patchCommand(service, { status: { loadBalancer: { ingress: null } } }, ' --subresource=status');
}

type ServiceName = Pick<Service, 'namespace' | 'name'>;

function patchCommand(service: ServiceName, body: unknown, flags = ''): string {
  return `kubectl patch ${kubectlTargetOf(service)}${flags} -p '${JSON.stringify(body)}'`;
}

function kubectlTargetOf({ namespace, name }: ServiceName): string {
  return `service -n ${namespace} ${name}`;
}

function ingressText({ ingress }: Service): string {
  return listNames(
    ingress.map(({ ip, hostname = '' }) => ip ?? hostname),
    MAX_ENTRIES_NAMED,
  );
}
