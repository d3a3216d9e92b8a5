/** Creates keep-alive HTTP agents for the API server, direct or through the kubeconfig's proxy. */

import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent, type RequestOptions } from 'node:https';
import { isIP, type Socket } from 'node:net';
import { checkServerIdentity, createSecureContext, type PeerCertificate, TLSSocket } from 'node:tls';
import { KubeConfig } from '@kubernetes/client-node/dist/config.js';
import { LbdError } from '../../../lib/errors.ts';
import { isProxyUrl, NOT_A_PROXY_URL } from './proxy-variables.ts';
import type { TlsMaterial } from './tls-material.ts';

/** TCP keepalive detects a dead idle connection after this time plus 10 probes at 1 s (libuv's defaults). */
export const KEEPALIVE_MS = 10_000;
/**
 * The TLS key exchange groups, the same as Go's. A `*` sends a key share in the ClientHello, which saves older servers a round trip.
 * OpenSSL's default list adds the slow groups of RFC 7919. They quadruple the cost of starting a handshake to 1 ms, and lbd may start
 * 32 handshakes at once.
 */
const TLS_GROUPS = '*X25519MLKEM768:*X25519:P-256:P-384:P-521';
const MAX_SOCKETS = 64;
const MAX_IDLE_SOCKETS = 40;

export type AgentOptions = {
  /** The API server's URL, `https://host:port`. */
  readonly server: string;
  readonly proxyUrl: string | undefined;
  /** The CA, client certificate and key. Undefined for a server without TLS. */
  readonly tls: TlsMaterial | undefined;
  readonly skipsVerification: boolean;
  /** The name or IP that the server's certificate must have. Default: the host in the server's URL. */
  readonly serverName: string | undefined;
  /** A DNS name that the certificate may have instead of `serverName`. Ignored with a proxy. */
  readonly alternativeName?: string | undefined;
};

/** Creates the HTTP agent. Throws an LbdError `kube.credentials` if the client certificate, its key or the proxy URL is invalid. */
export async function makeAgent(options: AgentOptions): Promise<HttpAgent> {
  const secureContext = options.tls && contextOf(options.tls);
  if (options.proxyUrl !== undefined) return proxyAgent(options, options.proxyUrl);
  const pool = {
    keepAlive: true,
    keepAliveMsecs: KEEPALIVE_MS,
    maxSockets: MAX_SOCKETS,
    maxFreeSockets: MAX_IDLE_SOCKETS,
  };
  if (secureContext === undefined) return new HttpAgent(pool);
  const { skipsVerification, serverName, alternativeName } = options;
  return new HttpsAgent({
    ...pool,
    // Share one TLS context, or Node.js would parse the system's 200 KB of CAs for each connection.
    secureContext,
    rejectUnauthorized: !skipsVerification,
    ...nameOptions(serverName, alternativeName),
  });
}

/** Returns TLS options that verify the certificate for `serverName`. An IP is not sent as SNI, as RFC 6066, section 3, forbids it. */
function nameOptions(serverName: string | undefined, alternativeName?: string) {
  if (serverName === undefined) return {};
  return {
    servername: isIP(serverName) === 0 ? serverName : '',
    checkServerIdentity: (_host: string, certificate: PeerCertificate) =>
      alternativeName !== undefined && checkServerIdentity(alternativeName, certificate) === undefined
        ? undefined
        : checkServerIdentity(serverName, certificate),
  };
}

function contextOf({ ca, cert, key }: TlsMaterial) {
  try {
    return createSecureContext({ ca, cert, key, ecdhCurve: TLS_GROUPS });
  } catch (error) {
    const { reason, code } = error as NodeJS.ErrnoException & { readonly reason?: string };
    throw new LbdError(
      'kube.credentials',
      `OpenSSL rejects the client certificate or the client key of the kubeconfig: ${reason ?? code}`,
    );
  }
}

/** Creates a proxy agent with @kubernetes/client-node, which supports all proxy types. A fresh KubeConfig avoids its agent cache. */
async function proxyAgent(options: AgentOptions, proxyUrl: string): Promise<HttpAgent> {
  if (!isProxyUrl(proxyUrl))
    throw new LbdError('kube.credentials', `the proxy-url of the kubeconfig ${NOT_A_PROXY_URL}`);
  const { server, tls, skipsVerification, serverName } = options;
  const base64 = (pem = '') => Buffer.from(pem).toString('base64');
  const kubeConfig = new KubeConfig();
  kubeConfig.loadFromClusterAndUser(
    { name: 'server', server, proxyUrl, skipTLSVerify: skipsVerification, caData: base64(tls?.ca) },
    { name: 'user', certData: base64(tls?.cert), keyData: base64(tls?.key) },
  );
  const requestOptions: RequestOptions = {};
  await kubeConfig.applyToHTTPSOptions(requestOptions);
  const agent = requestOptions.agent as HttpAgent & SocketFactory & { readonly options: object };
  Object.assign(agent.options, nameOptions(serverName));
  allowEarlyHandshake(agent);
  // Enable keep-alive, which @kubernetes/client-node drops. Otherwise each request would need a TLS handshake.
  return Object.assign(agent, {
    keepAlive: true,
    keepAliveMsecs: KEEPALIVE_MS,
    maxFreeSockets: MAX_IDLE_SOCKETS,
  });
}

/** The method by which an agent gets a new connection. Node.js does not document it. */
export type SocketFactory = {
  createSocket: (
    request: unknown,
    options: unknown,
    done: (error: Error | null, socket?: Socket) => void,
  ) => void;
};

/**
 * Node.js 26.15 fails a request with "socket hang up" if its socket has unread bytes, which it takes for a stale response. In a tunnel,
 * the TLS handshake starts before that check, so a fast server's part of it counts too. This suspends the check for the handshake.
 */
function allowEarlyHandshake(agent: SocketFactory): void {
  const createSocket = agent.createSocket.bind(agent);
  agent.createSocket = (request, options, done) =>
    createSocket(request, options, (error, socket) => {
      if (socket instanceof TLSSocket) {
        const handle: object = Reflect.get(socket, '_handle') ?? {};
        Reflect.set(handle, 'hasPendingRead', () => false);
        socket.once('secureConnect', () => Reflect.deleteProperty(handle, 'hasPendingRead'));
      }
      done(error, socket);
    });
}
