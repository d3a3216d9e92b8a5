/** Creates lbd's ServiceAccount, roles, bindings and kubeconfig. Uses server-side apply, so a second run changes only the token. */

import { errorText, LbdError } from '../../lib/errors.ts';
import { isLoopback } from '../../lib/ip.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { readAtMost } from '../../sys/files/read-at-most.ts';
import {
  type AccountToken,
  grantedToken,
  parseAccountToken,
  tokenRequestBody,
  tokenRequestPath,
} from '../account-token.ts';
import { ACCOUNT_NAME, type AccessOptions, accessManifests, type Manifest } from '../permissions.ts';
import { resourcePath } from '../resource-paths.ts';
import { ApiClient } from './api-client.ts';
import { Credentials } from './credentials/credentials.ts';
import { loadKubeconfig } from './credentials/kubeconfig.ts';
import { readRenewedToken } from './credentials/token-renewal.ts';
import { now } from './get-once.ts';

export type ProvisionOptions = {
  readonly adminKubeconfig: string;
  /** The context to use in the administrator's kubeconfig. Default: its current context. */
  readonly adminContext: string | undefined;
  /** The API server URL that lbd will use. Default: the URL in the administrator's kubeconfig. */
  readonly server: string | undefined;
  /** A PEM file with the server's CA. Default: the CA in the administrator's kubeconfig. */
  readonly caFile: string | undefined;
  readonly access: AccessOptions;
  /** The requested lifetime of the token. The API server may grant less. */
  readonly lifetimeMs: number;
  readonly onApplied: (manifest: Manifest) => void;
};

export type Provisioned = {
  /** The new kubeconfig, as YAML. */
  readonly kubeconfig: string;
  readonly server: string;
  readonly token: AccountToken;
};

/** Applies lbd's RBAC objects and returns a kubeconfig for lbd. Throws an LbdError whose `kube.…` code names the failed step. */
export async function provision(
  options: ProvisionOptions,
  manifests = accessManifests(options.access),
): Promise<Provisioned> {
  const { adminKubeconfig: path, adminContext: context } = options;
  const admin = { path, context, mayBeExposed: true };
  const cluster = clusterOf(options);
  const credentials = new Credentials({ ...admin, logger: SILENT_LOGGER, now });
  try {
    const client = new ApiClient(credentials, now);
    for (const manifest of manifests) {
      await apply(client, manifest);
      options.onApplied(manifest);
    }
    const account = { namespace: options.access.namespace, name: ACCOUNT_NAME };
    const granted = grantedToken(await requestToken(client, account, options.lifetimeMs), account);
    if (granted === undefined) {
      throw failure("the API server's response to the TokenRequest contains no token for the ServiceAccount");
    }
    const { text, token } = granted;
    return { kubeconfig: kubeconfigText(cluster, text, account.namespace), server: cluster.server, token };
  } finally {
    credentials.close();
  }
}

export type OwnAccess = {
  readonly kubeconfig: string;
  readonly context: string | undefined;
  readonly stateDirectory: string;
};

/** Creates a kubeconfig for another host, with a new token requested with this host's credentials. Throws an LbdError on failure. */
export async function kubeconfigForPeer(own: OwnAccess): Promise<string> {
  const { kubeconfig: path, context, stateDirectory } = own;
  const renewedToken = readRenewedToken(stateDirectory);
  const credentials = new Credentials({ path, context, renewedToken, logger: SILENT_LOGGER, now });
  try {
    const { hostname } = new URL(credentials.server);
    const token = parseAccountToken(credentials.accountToken() ?? '');
    if (token === undefined || isLoopback(hostname)) {
      const problem = token === undefined ? 'has no ServiceAccount token' : `points to ${hostname}`;
      throw failure(
        `${path} ${problem}, so another host cannot use it; "lbctl kubeconfig" creates a new one`,
      );
    }
    const lifetimeMs = token.expiresAtMs - token.issuedAtMs;
    const granted = grantedToken(
      await requestToken(new ApiClient(credentials, now), token, lifetimeMs),
      token,
    );
    if (granted === undefined)
      throw failure("the API server's response to the TokenRequest contains no token");
    const cluster = clusterOf({ adminKubeconfig: path, adminContext: context });
    return kubeconfigText(cluster, granted.text, token.namespace, context);
  } finally {
    credentials.close();
  }
}

/** The API server's URL and CA for a new kubeconfig. Without `caData`, the server is verified with the system's CAs. */
type Cluster = { readonly server: string; readonly caData: string | undefined };

/** Reads the server and CA from the kubeconfig, and validates them before any request is sent. */
function clusterOf(
  options: Pick<ProvisionOptions, 'adminKubeconfig' | 'adminContext'> &
    Partial<Pick<ProvisionOptions, 'server' | 'caFile'>>,
): Cluster {
  const loaded = loadKubeconfig(options.adminKubeconfig, options.adminContext, true);
  const server = (options.server ?? loaded.server).replace(/\/+$/, '');
  if (!URL.canParse(server) || new URL(server).protocol !== 'https:') {
    throw failure(`expected https://HOST:PORT as the server, got ${JSON.stringify(server)}`);
  }
  const { data, file: caFile } = loaded.tls['certificate-authority'];
  const file = options.caFile ?? (data === undefined ? caFile?.path : undefined);
  return { server, caData: file === undefined ? data : Buffer.from(readCa(file)).toString('base64') };
}

const MAX_CA_BYTES = 4 << 20;

/** `file` may be a pipe, such as `/dev/stdin`. */
function readCa(file: string): string {
  let text: string | undefined;
  try {
    text = readAtMost(file, MAX_CA_BYTES)?.toString('utf8');
  } catch (error) {
    throw failure(`cannot read the CA: ${errorText(error)}`);
  }
  if (text === undefined) throw failure(`expected at most ${MAX_CA_BYTES} bytes in ${file}, got more`);
  if (!text.includes('-----BEGIN CERTIFICATE-----')) {
    throw failure(`expected certificates in PEM in ${file}, got none`);
  }
  return text;
}

function failure(message: string): LbdError {
  return new LbdError('kube.provision', message);
}

async function apply(client: ApiClient, manifest: Manifest): Promise<void> {
  const { resource, path } = resourcePath(manifest.kind, manifest.metadata);
  await client.request({
    verb: 'patch',
    resource,
    method: 'PATCH',
    path: `${path}?fieldManager=lbctl&force=true`,
    contentType: 'application/apply-patch+yaml',
    body: manifest,
  });
}

function requestToken(
  client: ApiClient,
  account: { readonly namespace: string; readonly name: string },
  lifetimeMs: number,
): Promise<unknown> {
  return client.request({
    verb: 'create',
    resource: 'serviceaccounts/token',
    method: 'POST',
    path: tokenRequestPath(account),
    body: tokenRequestBody(lifetimeMs),
  });
}

/** The header that marks a kubeconfig as safe for lbctl to replace. */
export const MADE_BY_LBCTL = '# Made by "lbctl kubeconfig"';

/** Formats a kubeconfig. Values are written as JSON, which is valid YAML, so that none can change the file's structure. */
function kubeconfigText(
  { server, caData }: Cluster,
  token: string,
  namespace: string,
  context = 'lbd',
): string {
  const authority =
    caData === undefined ? '' : `\n      certificate-authority-data: ${JSON.stringify(caData)}`;
  return `${MADE_BY_LBCTL}. lbd renews the token before it expires and keeps the new one in its state directory;
# a kubeconfig made anew goes before that.
apiVersion: v1
kind: Config
clusters:
  - name: kubernetes
    cluster:
      server: ${JSON.stringify(server)}${authority}
users:
  - name: lbd
    user:
      token: ${JSON.stringify(token)}
contexts:
  - name: ${JSON.stringify(context)}
    context:
      cluster: kubernetes
      user: lbd
      namespace: ${JSON.stringify(namespace)}
current-context: ${JSON.stringify(context)}
`;
}
