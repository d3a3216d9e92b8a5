/** The client for cilium-agent's HTTP API on its unix socket. It sends only GET requests. */

import { recordOf } from '../../../kube/raw.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { boundedRequest, HttpSizeError, HttpTimeoutError } from '../../../sys/http-request.ts';
import {
  type AgentSettings,
  ENVOY_TABLE,
  hasEnvoyTable,
  parseAgentSettings,
  parseEnvoyServices,
} from '../agent-settings.ts';

export const AGENT_SOCKET = '/var/run/cilium/cilium.sock';

const TIMEOUT_MS = 3_000;
const MAX_RESPONSE_MIB = 16;

/** Reads the agent's settings, which it serves from memory. Never rejects. The error is for people, and has no text from the agent. */
export async function queryAgent(socketPath = AGENT_SOCKET): Promise<Result<AgentSettings, string>> {
  const healthz = await getFromAgent('/v1/healthz', socketPath);
  if (!healthz.ok) return healthz;
  const config = await getFromAgent('/v1/config', socketPath);
  if (!config.ok) return config;
  const settings = parseAgentSettings(healthz.value, config.value);
  if (!settings.ok || settings.value.envoyServices !== 'unknown' || !hasEnvoyTable(healthz.value))
    return settings;
  const dump = await getFromAgent(`/statedb/dump/${ENVOY_TABLE}`, socketPath);
  return dump.ok ? ok({ ...settings.value, envoyServices: parseEnvoyServices(dump.value) }) : settings;
}

/** Returns the JSON at `path`, or why there is none. Never rejects. */
export async function getFromAgent(path: string, socketPath: string): Promise<Result<unknown, string>> {
  try {
    const { status, text } = await boundedRequest(`http://localhost${path}`, {
      socketPath,
      timeoutMs: TIMEOUT_MS,
      maxBytes: MAX_RESPONSE_MIB * 2 ** 20,
    });
    return status === 200
      ? ok(JSON.parse(text))
      : fail(`cilium-agent answered ${path} with HTTP status ${status}`);
  } catch (error) {
    return fail(describeFailure(error, path, socketPath));
  }
}

function describeFailure(error: unknown, path: string, socketPath: string): string {
  if (error instanceof HttpTimeoutError) return `cilium-agent did not answer within ${TIMEOUT_MS / 1_000} s`;
  if (error instanceof HttpSizeError)
    return `cilium-agent answered ${path} with more than ${MAX_RESPONSE_MIB} MiB`;
  if (error instanceof SyntaxError) return `cilium-agent answered ${path} with invalid JSON`;
  const { code = 'unknown error' } = recordOf(error);
  if (code === 'ENOENT') return `cilium-agent's socket ${socketPath} does not exist`;
  if (code === 'ECONNREFUSED') return `cilium-agent is not listening on ${socketPath}`;
  if (code === 'EACCES' && process.geteuid?.() !== 0) return `cilium-agent's socket ${socketPath} needs root`;
  return `the connection to cilium-agent's socket ${socketPath} failed (${code})`;
}
