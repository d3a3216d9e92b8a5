/** Reads a kubeconfig's CA, client certificate and key. As in client-go, inline data wins over a file. The default CAs are the system's. */

import { createHash, createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import { resolve } from 'node:path';
import { getCACertificates } from 'node:tls';
import { LbdError } from '../../../lib/errors.ts';
import { MAX_AUTHORITIES } from '../../cluster-identity.ts';

/** Kubeconfig keys that name a file. Each has a `-data` variant for inline content. */
export type TlsKey = 'certificate-authority' | 'client-certificate' | 'client-key';

export type TlsSource = {
  /** The inline content, as base64-encoded PEM. */
  readonly data: string | undefined;
  readonly file: NamedFile | undefined;
};

export type NamedFile = {
  /** An absolute path. */
  readonly path: string;
  /** False if the value might be a token or key, pasted in place of a path. Such a value must not appear in messages. */
  readonly isSurelyPath: boolean;
};

/** Resolves a path from a kubeconfig. A value with a leading slash and a dot is surely a path, and not a pasted token or base64 key. */
export function namedFile(value: string, directory: string): NamedFile {
  return { path: resolve(directory, value), isSurelyPath: /^\/.*\//.test(value) && value.includes('.') };
}

export type TlsSources = Readonly<Record<TlsKey, TlsSource>>;

/** The CA, client certificate and key, in PEM. */
export type TlsMaterial = {
  readonly ca: string;
  readonly cert: string | undefined;
  readonly key: string | undefined;
};

const CONTENT_NAMES: Readonly<Record<TlsKey, string>> = {
  'certificate-authority': 'certificate',
  'client-certificate': 'certificate',
  'client-key': 'private key',
};
const MAX_FILE_BYTES = 1_024 * 1_024;
/** Placeholders that "kubectl config view" or users write instead of secrets. */
const REDACTED_PATTERN = /^\W*(?:DATA\W?)?(?:OMITTED|REDACTED)\W*$/i;

/** Reads the CA, client certificate and key. Throws an LbdError `kube.credentials` that names the bad kubeconfig key, not its value. */
export function readTlsMaterial(sources: TlsSources): TlsMaterial {
  return {
    ca: readPem('certificate-authority', sources) ?? systemAuthorities(),
    cert: readPem('client-certificate', sources),
    key: readPem('client-key', sources),
  };
}

/** Returns a digest of each CA certificate in the kubeconfig. Empty if there is no readable CA. Never throws. */
export function authorityDigests(sources: TlsSources): readonly string[] {
  try {
    const certificates =
      readPem('certificate-authority', sources)?.match(/-----BEGIN [^-]+-----[^-]+/g) ?? [];
    return certificates.length > MAX_AUTHORITIES
      ? []
      : certificates.map((pem) => createHash('sha256').update(pem.replaceAll(/\s/g, '')).digest('hex'));
  } catch {
    return [];
  }
}

/** Throws if the client certificate is unusable. Only `lbd check` calls this. The daemon tries anyway: its clock may be wrong. */
export function checkClientCertificate({ cert, key }: TlsMaterial): void {
  if (cert === undefined) return;
  if (key === undefined) throw failure('the kubeconfig has a client-certificate without its client-key');
  const certificate = new X509Certificate(cert);
  // Check the key here: if its type differs from the certificate's, OpenSSL reports nothing and silently sends no certificate.
  if (!certificate.checkPrivateKey(createPrivateKey(key)))
    throw failure('the client-certificate and the client-key of the kubeconfig do not match');
  const until = certificate.validToDate;
  if (until.getTime() >= Date.now()) return;
  throw failure(`the client-certificate of the kubeconfig expired on ${until.toISOString().slice(0, 10)}`);
}

/** Whether the text is a placeholder from "kubectl config view" instead of a secret. */
export function isRedacted(text: string): boolean {
  return REDACTED_PATTERN.test(text);
}

export function redactedProblem(key: string, what: string): string {
  return `the ${key} of the kubeconfig contains no ${what}: "kubectl config view" needs --raw`;
}

/** The client certificate's state for `lbctl status` and `lbd check`. */
export type CertificateStatus = {
  /** Negative if the certificate has expired. */
  readonly expiresInMs: number;
  /** The certificate's renewal is overdue. It expires within a week, and has less than a fifth of its lifetime left. */
  readonly isLate: boolean;
};

const EXPIRY_WARNING_MS = 7 * 86_400_000;

/** Returns the remaining validity of a PEM certificate. `nowMs` is in milliseconds since the epoch. */
export function certificateStatus(pem: string, nowMs: number): CertificateStatus {
  const { validFromDate, validToDate } = new X509Certificate(pem);
  const expiresInMs = validToDate.getTime() - nowMs;
  const lifetimeMs = validToDate.getTime() - validFromDate.getTime();
  return { expiresInMs, isLate: expiresInMs < Math.min(EXPIRY_WARNING_MS, lifetimeMs / 5) };
}

function readPem(key: TlsKey, sources: TlsSources): string | undefined {
  const { data, file } = sources[key];
  if (data !== undefined) {
    if (isRedacted(data)) throw failure(redactedProblem(`${key}-data`, CONTENT_NAMES[key]));
    return validatePem(
      key,
      Buffer.from(data, 'base64').toString('latin1'),
      `the ${key}-data of the kubeconfig`,
    );
  }
  return file === undefined
    ? undefined
    : validatePem(key, readNamedFile(key, file), `${file.path}, the ${key} of the kubeconfig,`);
}

/** Reads the file that kubeconfig key `key` refers to. On EACCES, the thrown LbdError has the path in its field `unseen`. */
export function readNamedFile(key: string, file: NamedFile): string {
  const { path } = file;
  let problem = `expected a file of at most ${MAX_FILE_BYTES} bytes`;
  try {
    const stat = statSync(path);
    // Read only regular files, because a pipe or device might never end.
    if (stat.isFile() && stat.size <= MAX_FILE_BYTES) return readFileSync(path, 'utf8');
    if (!stat.isFile()) problem = 'expected a file';
  } catch (error) {
    const isDenied = (error as NodeJS.ErrnoException).code === 'EACCES';
    throw failure(fileProblem(key, file, error), isDenied ? { unseen: path } : {});
  }
  throw failure(`${problem} at ${path}, the ${key} of the kubeconfig`);
}

/** Describes a read error. Omits the path if it might be the secret itself. */
function fileProblem(key: string, { path, isSurelyPath }: NamedFile, error: unknown): string {
  const { code = '' } = error as NodeJS.ErrnoException;
  const exists = !['', 'ENOENT', 'ENOTDIR', 'ENAMETOOLONG'].includes(code);
  if (exists || isSurelyPath) return `cannot read ${path}, the ${key} of the kubeconfig: ${code}`;
  const dataKey = key === 'tokenFile' ? 'token' : `${key}-data`;
  return `the ${key} of the kubeconfig names a file that does not exist (${code}); the data itself belongs in ${dataKey}`;
}

function validatePem(key: TlsKey, pem: string, where: string): string {
  try {
    if (key === 'client-key') createPrivateKey(pem);
    else new X509Certificate(pem);
    return pem;
  } catch {
    throw failure(
      `${where} contains no ${CONTENT_NAMES[key]} in PEM${where.includes('-data') ? ', encoded in base64' : ''}`,
    );
  }
}

let cachedSystemCas: string | undefined;

/** Returns the system's CA certificates. Read once per process, so a CA that is added to the host takes effect after a restart. */
function systemAuthorities(): string {
  cachedSystemCas ??= [...new Set(getCACertificates('system'))].join('\n');
  return cachedSystemCas;
}

function failure(message: string, fields: Readonly<Record<string, string>> = {}): LbdError {
  return new LbdError('kube.credentials', message, { fields });
}
