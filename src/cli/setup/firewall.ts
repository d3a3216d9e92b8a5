import { parseYesOrNo, type Questions } from './questions.ts';

/** Asks whether to block host ports on VIPs, and returns the `[firewall]` table for "no". "Yes" is the default, and needs none. */
export async function promptFirewall(
  flagValue: string | undefined,
  questions: Questions,
): Promise<string | undefined> {
  const blocksHostPorts = await questions.ask({
    text: "Block this host's own ports, such as SSH, on VIPs",
    flag: '--service-ports-only',
    flagValue,
    defaultAnswer: 'yes',
    parse: parseYesOrNo,
  });
  return blocksHostPorts ? undefined : '[firewall]\nservice_ports_only = false\n';
}
