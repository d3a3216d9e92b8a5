/** Parses systemd-networkd's .network files to find out whether it keeps addresses that other programs added. Pure. */

export type NetworkFile = { readonly path: string; readonly text: string };

/**
 * Which addresses of other programs networkd keeps when it reconfigures a NIC (KeepConfiguration= in systemd.network(5)). `static`
 * addresses have no lifetime. `dynamic` addresses have a lifetime; before systemd 257, that value was called `dhcp`.
 */
export type KeptAddresses = 'nothing' | 'static' | 'dynamic' | 'everything';

export type NetworkSettings = {
  readonly keptAddresses: KeptAddresses;
  /** The line that determines `keptAddresses`, as in `KeepConfiguration=static (/etc/systemd/network/a.network:4)`; undefined if there is none. */
  readonly setting: string | undefined;
  readonly hasDhcp: boolean;
  readonly hasStaticAddress: boolean;
};

/** Maps each `KeepConfiguration=` value to the addresses that survive a restart of networkd. */
const KEEP_VALUES: Readonly<Record<string, KeptAddresses>> = {
  static: 'static',
  dhcp: 'dynamic',
  dynamic: 'dynamic',
  'dhcp-on-stop': 'nothing',
  'dynamic-on-stop': 'nothing',
};
const TRUE_WORDS: ReadonlySet<string> = new Set(['1', 'yes', 'y', 'true', 't', 'on']);
const FALSE_WORDS: ReadonlySet<string> = new Set(['0', 'no', 'n', 'false', 'f', 'off']);
const DHCP_VALUES: ReadonlySet<string> = new Set(['ipv4', 'ipv6', 'both', 'v4', 'v6']);

type Assignment = {
  readonly section: string;
  readonly key: string;
  readonly value: string;
  readonly line: number;
};

/** Merges a .network file and its drop-ins, given in networkd's read order. The last value of a setting wins. */
export function networkSettings(files: readonly NetworkFile[]): NetworkSettings {
  let keepSetting: Pick<NetworkSettings, 'keptAddresses' | 'setting'> | undefined;
  let legacySetting: typeof keepSetting;
  let hasDhcp = false;
  let hasStaticAddress = false;
  for (const { path, text } of files) {
    for (const { section, key, value, line } of parseAssignments(text)) {
      const name = `${section}.${key}`;
      const setting = `${key}=${value} (${path}:${line})`;
      if (name === 'Network.DHCP') hasDhcp = TRUE_WORDS.has(value.toLowerCase()) || DHCP_VALUES.has(value);
      if (name === 'Network.Address' || name === 'Address.Address') hasStaticAddress = value !== '';
      if (name === 'Network.KeepConfiguration')
        keepSetting = toKeepSetting(parseKeepValue(value), setting) ?? keepSetting;
      // CriticalConnection= was the name of KeepConfiguration= until systemd 243. networkd still uses it as a fallback.
      if (name === 'DHCP.CriticalConnection')
        legacySetting = toKeepSetting(parseKeepBoolean(value), setting) ?? legacySetting;
    }
  }
  const kept = keepSetting ?? legacySetting ?? { keptAddresses: 'nothing', setting: undefined };
  return { ...kept, hasDhcp, hasStaticAddress };
}

/** Pairs a parsed `KeepConfiguration=` value with its source line. Undefined for an unknown value, which networkd ignores. */
function toKeepSetting(
  keptAddresses: KeptAddresses | undefined,
  setting: string,
): Pick<NetworkSettings, 'keptAddresses' | 'setting'> | undefined {
  return keptAddresses === undefined ? undefined : { keptAddresses, setting };
}

function parseKeepValue(value: string): KeptAddresses | undefined {
  return parseKeepBoolean(value) ?? (Object.hasOwn(KEEP_VALUES, value) ? KEEP_VALUES[value] : undefined);
}

function parseKeepBoolean(value: string): KeptAddresses | undefined {
  const lower = value.toLowerCase();
  if (TRUE_WORDS.has(lower)) return 'everything';
  return FALSE_WORDS.has(lower) ? 'nothing' : undefined;
}

/** Parses the assignments of a file in systemd.syntax(7) format. */
function parseAssignments(text: string): readonly Assignment[] {
  const assignments: Assignment[] = [];
  let section = '';
  let continuedLine = '';
  let startLine = 0;
  for (const [index, rawLine] of text.split('\n').entries()) {
    const isComment = /^\s*[#;]/.test(rawLine);
    if (isComment) continue;
    if (continuedLine === '') startLine = index + 1;
    const line = `${continuedLine}${rawLine.trim()}`;
    continuedLine = line.endsWith('\\') ? `${line.slice(0, -1)} ` : '';
    if (continuedLine !== '') continue;
    const header = /^\[(.*)\]$/.exec(line)?.[1];
    if (header !== undefined) section = header;
    const [, key, value] = /^([^=[]*[^=[\s])\s*=\s*(.*)$/.exec(line) ?? [];
    if (key !== undefined && value !== undefined) assignments.push({ section, key, value, line: startLine });
  }
  return assignments;
}
