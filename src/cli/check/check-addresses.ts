import type { CheckConfig, Config, StaticAddressConfig } from '../../config/types.ts';
import { expiryText, missingIps, type ServerCertificate } from '../../health-checks/certificate.ts';
import type { GetCredentials } from '../../health-checks/io/attempt.ts';
import { checkOnce } from '../../health-checks/io/prober.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import { vipNetworkOf } from '../../iface/host/vip-networks.ts';
import { Credentials } from '../../kube/io/credentials/credentials.ts';
import { readRenewedToken } from '../../kube/io/credentials/token-renewal.ts';
import { BOTH_FAMILIES, familyOf, type Ip } from '../../lib/ip.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { socketsOf } from '../../sys/sockets/socket-queries.ts';
import { note, type Remark, type Section, unseen, warning } from './check-report.ts';

/** Describes each `[[address]]` VIP on this host, and runs its health check once. `host` is undefined if the NICs are unreadable. */
export async function checkAddresses(
  {
    addresses = [],
    host: { name },
    kubernetes,
    state,
  }: Pick<Config, 'addresses' | 'host' | 'kubernetes' | 'state'>,
  host: HostView | undefined,
  isOffline: boolean,
): Promise<Section> {
  let credentials: Credentials | undefined;
  const getApiConnection = () => {
    const { kubeconfig: path, context } = kubernetes;
    const renewedToken = readRenewedToken(state.directory);
    credentials ??= new Credentials({
      path,
      context,
      renewedToken,
      mayBeMissing: true,
      logger: SILENT_LOGGER,
      now: bootTimeMs,
    });
    return credentials.localServerConnection();
  };
  const remarks = await Promise.all(
    addresses.map(async (address): Promise<readonly Remark[]> => {
      if (!appliesTo(address.hosts, name)) return [note(`${address.name}: "hosts" excludes this host.`)];
      const { check } = address;
      return [
        ...(host === undefined ? [] : address.ips.map((ip) => note(describePlacement(address, ip, host)))),
        ...(check === undefined
          ? []
          : await runHealthCheck({ ...address, check }, getApiConnection, isOffline)),
      ];
    }),
  );
  credentials?.close();
  return { title: 'VIPs without a Service', remarks: remarks.flat() };
}

function describePlacement({ name }: StaticAddressConfig, ip: Ip, host: HostView): string {
  const selection = selectNic(ip, host);
  if (selection.kind === 'nic') return `${name}: ${ip} is a layer 2 VIP on ${selection.nic.name}.`;
  if (vipNetworkOf(ip, host) !== undefined)
    return `${name}: ${ip} is a layer 2 VIP that this host does not serve: ${selection.reason}.`;
  return `${name}: ${ip} is outside this host's subnets, so it is a routed VIP on every host and needs a route to them.`;
}

async function runHealthCheck(
  address: StaticAddressConfig & { readonly check: CheckConfig },
  getApiConnection: GetCredentials,
  isOffline: boolean,
): Promise<readonly Remark[]> {
  const { name, check, ips } = address;
  if (isOffline) return [unseen(`${name}: the health check ${check.text}.`)];
  const { result, certificate } = await checkOnce(check, getApiConnection);
  const resultRemark =
    result.reason === undefined
      ? note(`${name}: the health check ${check.text} passes.`)
      : warning(
          `${name}: the health check ${check.text} fails: ${result.reason}. This host is not eligible for the VIP.`,
        );
  // Warn about VIPs on which the server does not listen. Skip this after a failed health check, which may have the same cause.
  const unboundIps = result.outcome === 'bad' ? [] : ips.filter((ip) => !isListeningOn(ip, check.port));
  return [
    resultRemark,
    ...(result.weakness === undefined
      ? []
      : [warning(`${name}: the health check cannot detect an unhealthy server: ${result.weakness}.`)]),
    ...unboundIps.map((ip) =>
      warning(
        `${name}: the server does not listen on ${ip}: bind it to all addresses (for an API server, remove --bind-address).`,
      ),
    ),
    ...(certificate === undefined ? [] : certificateRemarks(address, certificate)),
  ];
}

/** True if this host's TCP server on `port` accepts connections to `ip`. Assumes true if no server listens on that port. */
function isListeningOn(ip: Ip, port: number): boolean {
  const listenIps = BOTH_FAMILIES.flatMap((family) =>
    socketsOf({ protocol: 'tcp', family, port }).map(({ local }) => local.ip),
  );
  const wildcards = familyOf(ip) === 'v4' ? ['0.0.0.0', '::'] : ['::'];
  return (
    listenIps.length === 0 || listenIps.some((listenIp) => listenIp === ip || wildcards.includes(listenIp))
  );
}

function certificateRemarks(
  { name, ips, check }: StaticAddressConfig & { readonly check: CheckConfig },
  certificate: ServerCertificate,
): readonly Remark[] {
  const expiry = expiryText(certificate, Date.now());
  const uncoveredIps = missingIps(certificate, ips);
  const remedy =
    'with kubeadm, add it to apiServer.certSANs and run "kubeadm init phase certs apiserver --config kubeadm.yaml" ' +
    '(see docs/control-plane.md)';
  const problems: string[] = [];
  if (uncoveredIps.length > 0) problems.push(`is not valid for ${uncoveredIps.join(' and ')}: ${remedy}`);
  if (expiry !== undefined) problems.push(`${expiry}: with kubeadm, run "kubeadm certs renew apiserver"`);
  return problems.map((problem) => warning(`${name}: the certificate at ${check.text} ${problem}.`));
}
