import { type Questions, readYesOrNo } from './questions.ts';

/** Resolves with the `[firewall]` table, or undefined for "no", because older versions reject the key even when it is false. */
export async function askForFirewall(
  given: string | undefined,
  questions: Questions,
): Promise<string | undefined> {
  const isWanted = await questions.ask({
    text: "Block this host's own ports, such as SSH, on VIPs",
    flag: '--service-ports-only',
    given,
    proposal: 'yes',
    read: readYesOrNo,
  });
  return isWanted ? '[firewall]\nservice_ports_only = true\n' : undefined;
}
