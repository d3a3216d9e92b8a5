import { parseYesOrNo, type Questions } from './questions.ts';

/** Asks whether to block host ports on VIPs, and returns the `[firewall]` table. "No" adds no table, since older versions reject it. */
export async function promptFirewall(
  flagValue: string | undefined,
  defaultAnswer: 'yes' | 'no',
  questions: Questions,
): Promise<string | undefined> {
  const blocksHostPorts = await questions.ask({
    text: "Block this host's own ports, such as SSH, on VIPs",
    flag: '--service-ports-only',
    flagValue,
    defaultAnswer,
    parse: parseYesOrNo,
  });
  return blocksHostPorts ? '[firewall]\nservice_ports_only = true\n' : undefined;
}
