import { poolContains } from '../../config/pool-rules.ts';
import type { Config, KubernetesConfig } from '../../config/types.ts';
import { hostPoolOf } from '../../daemon/plan/host-pool.ts';
import { missingNodeProblem } from '../../daemon/state/hosts/own-node.ts';
import { matchedSelectors, unmatchedSelectors } from '../../daemon/status/selector-problems.ts';
import type { TokenStatus } from '../../kube/account-token.ts';
import { loopbackHint } from '../../kube/api-failure.ts';
import type { AccessReport, ApiReport, KubeconfigReport } from '../../kube/io/credentials/access-check.ts';
import type { CertificateStatus } from '../../kube/io/credentials/tls-material.ts';
import {
  EGRESS_PERMISSIONS,
  GRANT_EGRESS_COMMAND,
  type Permission,
  STATUS_CONFIG_MAP,
  updateRolesCommand,
} from '../../kube/permissions.ts';
import { type Compat, type ServedClasses, servedClasses } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { formatAge } from '../render/text.ts';
import { error, note, type Remark, type Section, unseen, warning, withAdvice } from './check-report.ts';

const MAX_NODE_IPS_SHOWN = 5;

/** Describes the kubeconfig and API access. Always warns if the client certificate expires within `certificateNoticeMs`. */
export function describeAccess(
  config: Config,
  report: AccessReport,
  ownIps: Pick<ReadonlySet<Ip>, 'has'> = new Set(),
  certificateNoticeMs = 0,
): Section {
  const { kubernetes, host } = config;
  const { api, kubeconfig } = report;
  const certificate = kubeconfig.kind === 'usable' ? kubeconfig.certificate : undefined;
  const otherNodes = api?.kind === 'answers' ? api.nodesIfHostUnknown : undefined;
  return {
    title: 'Kubernetes',
    remarks: [
      note(classText(kubernetes)),
      ...(kubernetes.compat.length === 0 ? [] : [note(compatText(kubernetes.compat))]),
      ...describeKubeconfig(kubernetes.kubeconfig, kubeconfig, config.addresses !== undefined),
      ...(certificate === undefined ? [] : [describeCertificate(certificate, certificateNoticeMs)]),
      ...(api === undefined ? [] : describeApi(api, kubernetes)),
      // Warn if this host has no Node object. A cluster without any Nodes gets no warning, because it is still being set up.
      ...(otherNodes === undefined || otherNodes.length === 0
        ? []
        : [warning(capitalised(`${missingNodeProblem(host.node, otherNodes, ownIps).text}.`))]),
    ],
  };
}

function capitalised(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

function classText(served: ServedClasses): string {
  const classTexts = servedClasses(served).map((each) =>
    each === undefined ? 'without a class' : `with class ${each}`,
  );
  return `lbd serves LoadBalancer Services ${classTexts.join(' or ')}.`;
}

function compatText(compat: Compat): string {
  return `It also reads the annotations of ${compat.join(', ')} (compat).`;
}

/** Describes the kubeconfig and its token. `mayBeMissing` is true if lbd has static VIPs, which it can serve without a kubeconfig. */
function describeKubeconfig(
  path: string,
  report: KubeconfigReport,
  mayBeMissing: boolean,
): readonly Remark[] {
  switch (report.kind) {
    case 'missing':
      return [
        mayBeMissing
          ? note('No kubeconfig yet: lbd serves no Services until you run "lbctl kubeconfig".')
          : error(`${report.problem}; run "lbctl kubeconfig" to create a new one.`),
      ];
    case 'unseen':
      return [
        unseen(`${report.file ?? path} and the API server: this user cannot read the file; run as root.`),
      ];
    case 'unusable':
      return [
        ...(report.server === undefined ? [] : [describeServer(path, report.server)]),
        error(`${report.problem}; run "lbctl kubeconfig" to create a new one.`),
      ];
    case 'usable':
      return [
        describeServer(path, report.server),
        ...(report.token === undefined ? [] : [describeToken(report.token)]),
      ];
    default:
      return report satisfies never;
  }
}

function describeServer(path: string, server: string): Remark {
  const hint = loopbackHint(server);
  return note(`${path} points to ${server}${hint === undefined ? '' : `: ${hint}`}.`);
}

function describeToken({ account, expiresInMs, renewsInMs }: TokenStatus): Remark {
  const subject = `The token of ServiceAccount ${account}`;
  if (expiresInMs <= 0) {
    return error(
      `${subject} expired ${formatAge(-expiresInMs)} ago: run "lbctl kubeconfig" to create a new one.`,
    );
  }
  const renewal = renewsInMs > 0 ? `in ${formatAge(renewsInMs)}` : 'at its next start';
  return note(`${subject} is valid for ${formatAge(expiresInMs)}; lbd renews it ${renewal}.`);
}

/** Says when the kubeconfig's client certificate expires. An expired one is reported as an unusable kubeconfig instead. */
function describeCertificate({ expiresInMs, isLate }: CertificateStatus, noticeMs: number): Remark {
  const text = `The client certificate in the kubeconfig expires in ${formatAge(expiresInMs)}`;
  if (!isLate && expiresInMs >= noticeMs) return note(`${text}.`);
  return warning(`${text}, and lbd cannot renew it. Run "lbctl kubeconfig" to switch to a token.`);
}

/** Reports Node IPs that lie within pools, and how Node labels affect this configuration. */
export function describeNodes(config: Config, { api }: AccessReport): Section {
  const { pools, host, gossip } = config;
  const title = 'Nodes';
  if (api?.kind !== 'answers') return { title, remarks: [] };
  if (api.nodes === undefined) return { title, remarks: [unseen('whether a pool includes Node IPs.')] };
  const hostPool = hostPoolOf(pools);
  const vipPools = pools.filter((pool) => pool !== hostPool);
  const nodeIpTexts = vipPools.flatMap((pool) =>
    (api.nodes ?? []).flatMap(({ name, internalIps, externalIps }) =>
      [...new Set([...internalIps, ...externalIps])]
        .filter((ip) => poolContains(pool, ip))
        .map((ip) => `Pool "${pool.name}" includes ${ip}, an IP of Node ${name}: lbd does not allocate it.`),
    ),
  );
  const omittedCount = nodeIpTexts.length - MAX_NODE_IPS_SHOWN;
  const remarks = nodeIpTexts.slice(0, MAX_NODE_IPS_SHOWN).map(warning);
  if (omittedCount > 0) remarks.push(warning(`The pools include ${omittedCount} more Node IPs.`));
  const otherNode = api.nodes.find((node) => node.name !== host.node);
  if (hostPool !== undefined && otherNode !== undefined)
    remarks.push(
      warning(
        `Pool "${hostPool.name}" is closed to new Services: a host's own IP cannot fail over, and the cluster has other Nodes, such as ${otherNode.name}.`,
      ),
    );
  const isExcluded = api.nodes.some((node) => node.name === host.node && node.isExcluded);
  if (isExcluded && gossip !== undefined && gossip.excludeLabelledNodes !== false) {
    const label = `its Node ${host.node} has the label node.kubernetes.io/exclude-from-external-load-balancers, which kubeadm sets on control plane nodes`;
    const remedy = 'Remove the label, or set exclude_labelled_nodes = false in [gossip]';
    remarks.push(
      gossip.excludeLabelledNodes === true
        ? warning(`This host owns no VIPs: ${label}. ${remedy}.`)
        : note(
            `This host owns a VIP only when no other host is eligible: ${label}. ${remedy}, to change that.`,
          ),
    );
  }
  const labels = new Map(api.nodes.map(({ name, labels = {} }) => [name, labels]));
  const unmatched = unmatchedSelectors(config, labels).map(({ text }) => warning(capitalised(`${text}.`)));
  const matchedNotes = matchedSelectors(config, labels).map((text) => note(`${text}.`));
  return { title, remarks: [...remarks, ...matchedNotes, ...unmatched] };
}

function describeApi(report: ApiReport, kubernetes: KubernetesConfig): readonly Remark[] {
  if (report.kind === 'failed') return [error(`Cannot use the API server: ${report.problem}.`)];
  const { version, tookMs, checkedCount, missing } = report;
  const server = version === undefined ? 'The API server' : `The API server (Kubernetes ${version})`;
  const responseNote = note(`${server} responded in ${Math.max(1, Math.round(tookMs))} ms.`);
  const statusHints = report.isStatusForbidden ? [note(statusHint(kubernetes))] : [];
  if (missing.length === 0)
    return [responseNote, note(`lbd has all ${checkedCount} required permissions.`), ...statusHints];
  const { basic = [], egress = [] } = Object.groupBy(missing, (permission) =>
    EGRESS_PERMISSIONS.includes(permission) ? 'egress' : 'basic',
  );
  const describe = (permissions: readonly Permission[], remedy: string): readonly Remark[] =>
    withAdvice(
      permissions.map((permission) => describeMissing(permission, kubernetes)),
      remedy,
    );
  return [
    responseNote,
    ...describe(basic, 'To grant them, run "lbctl kubeconfig" or apply /usr/share/lbd/kubernetes/rbac.yaml.'),
    ...describe(egress, `To grant the egress IP permissions: ${GRANT_EGRESS_COMMAND}`),
    ...statusHints,
  ];
}

function statusHint(kubernetes: KubernetesConfig): string {
  const name = `${kubernetes.leaseNamespace}/${STATUS_CONFIG_MAP}`;
  return `Optional: to see the cluster's state in the ConfigMap ${name}, run: ${updateRolesCommand(kubernetes)}`;
}

function describeMissing(permission: Permission, { leaseNamespace, configMap }: KubernetesConfig): Remark {
  const { verb, resource, group, name, scope, reason, isRequired } = permission;
  const scopeText = {
    cluster: '',
    lease: ` in namespace ${leaseNamespace}`,
    self: ' in its own namespace',
    'config-map': ` ${configMap}`,
  }[scope];
  const subject = `${verb} ${resource}${group === '' ? '' : `.${group}`}${name === undefined ? '' : ` ${name}`}${scopeText}`;
  const toRemark = isRequired ? error : warning;
  return toRemark(`Missing permission: ${subject}. lbd needs it to ${reason}.`);
}
