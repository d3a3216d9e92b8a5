/** The name under which containerd imports the image, and the default of an unpublished chart. No public registry can serve it. */
export const IMAGE_REPOSITORY = 'localhost/lbd';

/** A registry's host, with a dot or a port, and an optional path. Runtimes would look for any other name on Docker Hub. */
const REGISTRY_PREFIX = /^[a-z\d-]+((\.[a-z\d-]+)+(:\d+)?|:\d+)(\/[a-z\d]+((\.|__?|-+)[a-z\d]+)*)*$/;

/** Returns the text of values.yaml with `PREFIX/lbd` as the image. It edits the text, because `helm show values` prints the comments. */
export function withPublishedImage(values: string, prefix: string): string {
  if (!REGISTRY_PREFIX.test(prefix))
    throw new Error(`expected a registry prefix such as registry.example/team, got "${prefix}"`);
  const line = `  repository: ${IMAGE_REPOSITORY}`;
  const parts = values.split(`\n${line}\n`);
  if (parts.length !== 2) throw new Error(`expected the line "${line}" once in values.yaml`);
  return parts.join(`\n  repository: ${prefix}/lbd\n`);
}
