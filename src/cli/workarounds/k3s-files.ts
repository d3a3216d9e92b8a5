/** Reads what k3s's next start takes from this host's files (pkg/configfilearg in its source). The Node shows only the last start. */

import { globSync } from 'node:fs';
import { join, relative } from 'node:path';
import { K3S_CONFIG_FILE, K3S_DROP_IN } from '../../kube/k3s-args.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';

const CONFIG_FILES = [K3S_CONFIG_FILE, `${K3S_CONFIG_FILE}.d/*.[yY]{[aA],}[mM][lL]`];
/** Units, their drop-ins, and the environment files that k3s's units read. */
const UNIT_FILES = [
  '/{etc,run,usr/local/lib,usr/lib}/systemd/system/k3s*.service{,.env,.d/*.conf}',
  '/etc/{default,sysconfig}/k3s*',
];
/** The key or its alias, in block or flow style. With `+`, it appends. k3s also reads a file with a syntax that js-yaml refuses. */
const NODE_IP_KEY = /(?:^|[{,])[^\S\n]*["']?(?:node-ip|i)\+?["']?\s*:/m;
/** Does not match the value of a flag such as `--kubelet-arg=--node-ip=…`. */
const NODE_IP_FLAG = /(?<!-arg["']?[\s\\=]+["']?)(?<![^\s"'=])--?(?:node-ip|i)(?![\w-])/;
const CONFIG_FLAG = /(?:(?<![^\s"'])--config|K3S_CONFIG_FILE)["']?[\s\\=]+["']?([^\s"']+)/g;

/** The files that set the node's IP, except for lbd's drop-in. `root` replaces `/` in tests. */
export function filesWithNodeIp(root = '/'): readonly string[] {
  return [
    ...readFiles(CONFIG_FILES, root).filter(({ text }) => NODE_IP_KEY.test(text)),
    ...readFiles(UNIT_FILES, root).filter(({ text }) => NODE_IP_FLAG.test(text)),
  ]
    .map(({ path }) => path)
    .filter((path) => path !== K3S_DROP_IN);
}

/** The configuration files that k3s's units name. */
export function configFilesOfUnits(root = '/'): readonly string[] {
  return readFiles(UNIT_FILES, root).flatMap(({ text }) =>
    [...text.matchAll(CONFIG_FLAG)].map(([, path = '']) => path),
  );
}

/** Returns each text without its comment lines. */
function readFiles(patterns: readonly string[], root: string) {
  return globSync(patterns.map((pattern) => join(root, pattern)))
    .sort()
    .map((path) => ({
      path: join('/', relative(root, path)),
      text: readOrEmpty(path).replaceAll(/^[^\S\n]*[#;].*$/gm, ''),
    }));
}
