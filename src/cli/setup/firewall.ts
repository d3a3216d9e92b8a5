import { parseYesOrNo, type Questions } from './questions.ts';

/** Asks whether to block host ports on VIPs. Resolves with the `[firewall]` table, or undefined for "no": older versions reject its key. */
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
  return blocksHostPorts ? '[firewall]\nservice_ports_only = true\n' : undefined;
}
