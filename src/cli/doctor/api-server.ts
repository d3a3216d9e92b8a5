/** Doctor's section on the API server: whether lbd can use it, and when its credentials expire. Pure. */

import type { Config } from '../../config/types.ts';
import type { AccessReport, ResponseInfo } from '../../kube/io/credentials/access-check.ts';
import type { Ip } from '../../lib/ip.ts';
import { describeAccess, describeNodes } from '../check/describe-access.ts';
import { formatAge } from '../render/text.ts';
import { type Diagnosis, type Finding, finding, findingsOf, mostUrgentFirst } from './findings.ts';

/** The largest clock difference from the API server without a warning. With more, a new token or certificate may not be valid yet. */
const MAX_CLOCK_SKEW_MS = 10_000;
/** Warn this long before the API server's certificate expires. kubeadm renews certificates about once a year, during an upgrade. */
const CERTIFICATE_WARNING_MS = 7 * 86_400_000;

/** Diagnoses access to the API server. `isolationCause` is a fault of this host's network that would explain a failed request. */
export function diagnoseApiServer(
  config: Config,
  access: AccessReport,
  ownIps: Pick<ReadonlySet<Ip>, 'has'> | undefined,
  isolationCause: string | undefined,
): Diagnosis {
  const title = 'API server';
  const { api, kubeconfig } = access;
  if (api?.kind === 'failed' && isolationCause !== undefined) return { title, cause: isolationCause };
  const isTokenExpired = kubeconfig.kind === 'usable' && (kubeconfig.token?.expiresInMs ?? 1) <= 0;
  // If the token has expired, report only that, and not the failed request that follows from it.
  const shownAccess = isTokenExpired && api?.kind === 'failed' ? { kubeconfig, api: undefined } : access;
  const sections = [describeAccess(config, shownAccess, ownIps), describeNodes(config, shownAccess)];
  const findings = findingsOf(sections);
  if (api?.kind !== 'answers') return { title, summary: 'not contacted', findings };
  const { checkedCount, version, tookMs, responseInfo } = api;
  const name = version === undefined ? 'the API server' : `Kubernetes ${version}`;
  const summary = `${name} responds in ${Math.max(1, Math.round(tookMs))} ms, and lbd has all ${checkedCount} required permissions`;
  const serverFindings =
    responseInfo === undefined ? [] : [...clockFindings(responseInfo), ...certificateFindings(responseInfo)];
  return { title, summary, findings: mostUrgentFirst([...findings, ...serverFindings]) };
}

function clockFindings({ clockAheadMs = 0 }: ResponseInfo): readonly Finding[] {
  if (Math.abs(clockAheadMs) <= MAX_CLOCK_SKEW_MS) return [];
  const skewText = `${formatAge(Math.abs(clockAheadMs))} ${clockAheadMs > 0 ? 'ahead of' : 'behind'}`;
  const text = `the clock of this host is ${skewText} that of the API server: tokens and certificates may be rejected as expired`;
  return [finding('warning', text, 'timedatectl')];
}

function certificateFindings({ serverCertificateMs: leftMs }: ResponseInfo): readonly Finding[] {
  if (leftMs === undefined || leftMs >= CERTIFICATE_WARNING_MS) return [];
  const text = `the certificate of the API server expires in ${formatAge(leftMs)}`;
  return [finding('warning', text, 'kubeadm certs check-expiration')];
}
