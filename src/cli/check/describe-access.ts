import { includes } from '../../config/pool-rules.ts';
import type { Config, KubernetesConfig } from '../../config/types.ts';
import { hostPoolOf } from '../../daemon/decide/host-pool.ts';
import { missingNodeText } from '../../daemon/facts/hosts/own-node.ts';
import { matchedSelectors, unmatchedSelectors } from '../../daemon/tell/selector-problems.ts';
import type { TokenStatus } from '../../kube/account-token.ts';
import { loopbackHint } from '../../kube/api-failure.ts';
import type { AccessReport, ApiReport, KubeconfigReport } from '../../kube/io/credentials/access-check.ts';
import type { CertificateStatus } from '../../kube/io/credentials/tls-material.ts';
import { EGRESS_PERMISSIONS, GRANT_EGRESS, type Permission } from '../../kube/permissions.ts';
import { type Compat, type ServedClasses, servedClasses } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { formatAge } from '../render/text.ts';
import { error, note, type Remark, type Section, unseen, warning } from './check-report.ts';

const MAX_COVERED_SHOWN = 5;

/** Describes the check of the kubeconfig and the API server. `ownIps` are this host's addresses. Pure. */
export function describeAccess(
  config: Config,
  report: AccessReport,
  ownIps: Pick<ReadonlySet<Ip>, 'has'> = new Set(),
): Section {
  const { kubernetes, host } = config;
  const { api } = report;
  const otherNodes = api?.kind === 'answers' ? api.otherNodes : undefined;
  return {
    title: 'Kubernetes',
    remarks: [
      note(classText(kubernetes)),
      ...(kubernetes.compat.length === 0 ? [] : [note(compatText(kubernetes.compat))]),
      ...describeKubeconfig(kubernetes.kubeconfig, report.kubeconfig, config.addresses !== undefined),
      ...(api === undefined ? [] : describeApi(api, kubernetes)),
      // A cluster without Nodes is still being set up: no warning.
      ...(otherNodes === undefined || otherNodes.length === 0
        ? []
        : [warning(capitalised(`${missingNodeText(host.node, otherNodes, ownIps)}.`))]),
    ],
  };
}

function capitalised(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

function classText(served: ServedClasses): string {
  const which = servedClasses(served).map((each) =>
    each === undefined ? 'that name no class' : `of class ${each}`,
  );
  return `lbd serves Services of type LoadBalancer ${which.join(' or ')}.`;
}

function compatText(compat: Compat): string {
  return `It also reads the annotations of ${compat.join(', ')} (compat).`;
}

/** `mayBeMissing`: lbd also runs without a cluster. */
function describeKubeconfig(
  path: string,
  report: KubeconfigReport,
  mayBeMissing: boolean,
): readonly Remark[] {
  switch (report.kind) {
    case 'missing':
      return [
        mayBeMissing
          ? note(
              'There is no cluster yet: lbd serves no Services until "lbctl kubeconfig" has made a kubeconfig.',
            )
          : error(`${report.problem}; "lbctl kubeconfig" makes a new one.`),
      ];
    case 'unseen':
      return [
        unseen(
          `${report.file ?? path}, which this user may not read, and with it the API server; run this as root.`,
        ),
      ];
    case 'unusable':
      return [
        ...(report.server === undefined ? [] : [describeServer(path, report.server)]),
        error(`${report.problem}; "lbctl kubeconfig" makes a new one.`),
      ];
    case 'usable':
      return [
        describeServer(path, report.server),
        ...(report.token === undefined ? [] : [describeToken(report.token)]),
        ...(report.certificate?.isLate === true ? [describeCertificate(report.certificate)] : []),
      ];
    default:
      return report satisfies never;
  }
}

function describeServer(path: string, server: string): Remark {
  const hint = loopbackHint(server);
  return note(`${path} names the API server ${server}${hint === undefined ? '' : `: ${hint}`}.`);
}

function describeToken({ account, expiresInMs, renewsInMs }: TokenStatus): Remark {
  const what = `Its token is that of the ServiceAccount ${account}`;
  if (expiresInMs <= 0) {
    return error(
      `${what} and expired ${formatAge(-expiresInMs)} ago: make a new one with "lbctl kubeconfig".`,
    );
  }
  const renewal = renewsInMs > 0 ? `in ${formatAge(renewsInMs)}` : 'as soon as it runs';
  return note(`${what}, valid for ${formatAge(expiresInMs)}; lbd renews it ${renewal}.`);
}

/** An expired one is an error of the kubeconfig. */
function describeCertificate({ expiresInMs }: CertificateStatus): Remark {
  return warning(
    `The client certificate of the kubeconfig expires in ${formatAge(expiresInMs)}, and lbd cannot renew it: ` +
      'make a kubeconfig with a token, "lbctl kubeconfig".',
  );
}

/** Addresses of Nodes in the pools, which no Service gets, and what the labels of Nodes mean for this configuration. */
export function describeNodes(config: Config, { api }: AccessReport): Section {
  const { pools, host, gossip } = config;
  const title = 'Nodes';
  if (api?.kind !== 'answers') return { title, remarks: [] };
  if (api.nodes === undefined)
    return { title, remarks: [unseen('whether a pool covers addresses of Nodes.')] };
  const ofHost = hostPoolOf(pools);
  const others = pools.filter((pool) => pool !== ofHost);
  const covered = others.flatMap((pool) =>
    (api.nodes ?? []).flatMap(({ name, internalIps, externalIps }) =>
      [...new Set([...internalIps, ...externalIps])]
        .filter((ip) => includes(pool, ip))
        .map(
          (ip) => `The pool "${pool.name}" covers ${ip}, an address of the Node ${name}: no Service gets it.`,
        ),
    ),
  );
  const rest = covered.length - MAX_COVERED_SHOWN;
  const shown = covered.slice(0, MAX_COVERED_SHOWN).map(warning);
  if (rest > 0) shown.push(warning(`The same holds for ${rest} more addresses.`));
  const other = api.nodes.find((node) => node.name !== host.node);
  if (ofHost !== undefined && other !== undefined)
    shown.push(
      warning(
        `The pool "${ofHost.name}" gives no more addresses: that of a host cannot move, and there are other Nodes, such as ${other.name}.`,
      ),
    );
  const isExcluded = api.nodes.some((node) => node.name === host.node && node.isExcluded);
  if (isExcluded && gossip !== undefined && gossip.excludeLabelledNodes !== false) {
    const label = `its Node ${host.node} has the label node.kubernetes.io/exclude-from-external-load-balancers, as kubeadm gives it to control plane nodes`;
    const remedy = 'Remove the label, or set exclude_labelled_nodes = false in [gossip]';
    shown.push(
      gossip.excludeLabelledNodes === true
        ? warning(`This host owns no addresses: ${label}. ${remedy}.`)
        : note(
            `This host owns only addresses that no other host may have: ${label}. ${remedy}, to change that.`,
          ),
    );
  }
  const labels = new Map(api.nodes.map(({ name, labels = {} }) => [name, labels]));
  const unmatched = unmatchedSelectors(config, labels).map((text) => warning(capitalised(`${text}.`)));
  const matched = matchedSelectors(config, labels).map((text) => note(`${text}.`));
  return { title, remarks: [...shown, ...matched, ...unmatched] };
}

function describeApi(report: ApiReport, kubernetes: KubernetesConfig): readonly Remark[] {
  if (report.kind === 'failed') return [error(`The API server cannot be used: ${report.problem}.`)];
  const { version, tookMs, asked, missing } = report;
  const who = version === undefined ? 'The API server' : `The API server, Kubernetes ${version},`;
  const answers = note(`${who} answered in ${Math.max(1, Math.round(tookMs))} ms.`);
  if (missing.length === 0) return [answers, note(`It allows lbd all ${asked} things that lbd asks of it.`)];
  const { basic = [], egress = [] } = Object.groupBy(missing, (permission) =>
    EGRESS_PERMISSIONS.includes(permission) ? 'egress' : 'basic',
  );
  const describe = (permissions: readonly Permission[], remedy: string): readonly Remark[] =>
    permissions.length === 0
      ? []
      : [...permissions.map((permission) => describeMissing(permission, kubernetes)), note(remedy)];
  return [
    answers,
    ...describe(
      basic,
      '/usr/share/lbd/kubernetes/rbac.yaml grants all of them, and so does "lbctl kubeconfig".',
    ),
    ...describe(egress, `To grant the permissions of egress: ${GRANT_EGRESS}`),
  ];
}

function describeMissing(permission: Permission, { leaseNamespace, configMap }: KubernetesConfig): Remark {
  const { verb, resource, group, name, scope, reason, isRequired } = permission;
  const where = {
    cluster: '',
    lease: ` in namespace ${leaseNamespace}`,
    self: ' in its own namespace',
    'config-map': ` ${configMap}`,
  }[scope];
  const what = `${verb} ${resource}${group === '' ? '' : `.${group}`}${name === undefined ? '' : ` ${name}`}${where}`;
  const say = isRequired ? error : warning;
  return say(`The API server does not let lbd ${what}, which it needs to ${reason}.`);
}
