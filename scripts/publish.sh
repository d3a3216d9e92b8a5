#!/bin/bash
# The steps of .github/workflows/release.yml around `make release`. It is a shell script, so that no npm package runs beside the credentials.
#
#   publish.sh check               fails unless the tag and the settings allow a release. Prints releases=URL, that of the Pages site,
#                                  and prefix=PREFIX, that of the image and the chart in the registry
#   publish.sh push DIRECTORY      pushes the image and the chart of `make release` to the registry
#   publish.sh announce DIRECTORY  creates the GitHub release, with the version's files
#
# It runs in the root of the source tree, with gh, skopeo and helm. The workflow sets the variables that it reads.
set -euo pipefail

die() {
  printf 'publish: %s\n' "$*" >&2
  exit 1
}

missing() {
  die "$1 is not set: see \"Set up GitHub\" in docs/design/releasing.md"
}

# Sets `prefix`, which takes the place of registry.example in docs/helm.md.
read_registry() {
  # skopeo would take a first part without a dot or a port for a user of Docker Hub.
  local host='[a-z0-9-]+((\.[a-z0-9-]+)+(:[0-9]+)?|:[0-9]+)' path='(/[a-z0-9]+((\.|__?|-+)[a-z0-9]+)*)+'
  read -rd '' prefix < <(tr -d '\r' <<<"${REGISTRY-}") || true
  [[ -n $prefix ]] || missing 'the variable REGISTRY'
  prefix=${prefix%/}
  [[ $prefix == */* ]] || prefix+=/$GITHUB_REPOSITORY
  # GitHub allows capitals in names, but registries do not.
  prefix=${prefix,,}
  [[ $prefix =~ ^$host$path$ ]] ||
    die "\"$prefix/lbd\" is not a valid image name: set the variable REGISTRY to HOST or HOST/PATH, without a scheme"
}

# The registry's credentials stay out of arguments and of the home directory.
log_in() {
  [[ -n ${REGISTRY_USER-} ]] || missing 'the variable REGISTRY_USER'
  [[ -n ${REGISTRY_PASSWORD-} ]] || missing 'the secret REGISTRY_PASSWORD'
  credentials=$(mktemp -d)
  trap 'rm -rf "$credentials"' EXIT
  export REGISTRY_AUTH_FILE=$credentials/skopeo.json HELM_REGISTRY_CONFIG=$credentials/helm.json
  local login=(login --username "$REGISTRY_USER" --password-stdin "${prefix%%/*}")
  { skopeo "${login[@]}" <<<"$REGISTRY_PASSWORD" && helm registry "${login[@]}" <<<"$REGISTRY_PASSWORD"; } >&2 ||
    die "cannot log in to ${prefix%%/*} (above): check REGISTRY, REGISTRY_USER and REGISTRY_PASSWORD"
}

# `make release` checks that package.json has the changelog's version.
check_tag() {
  local heading published newest
  heading=$(grep -m1 '^## ' CHANGELOG.md)
  [[ $heading == "## $version, "[0-9]* ]] ||
    die "the tag is $tag, but CHANGELOG.md begins with \"$heading\": expected that version and its date"
  # An older version would replace the newer one on the Pages site, and the same one would change published files.
  published=$(gh api --paginate "repos/$GITHUB_REPOSITORY/releases" --jq '.[] | select(.draft | not) | .tag_name')
  newest=$(sed -nE "/$TAG_PATTERN/p" <<<"$published" | sort -V | tail -n1)
  if printf '%s\n' "$tag" "$newest" | sort -CV; then die "$newest is released already: expected a later version, got $tag"; fi
}

check() {
  local site
  [[ ${HAS_SIGNING_KEY-} == true ]] || missing 'the secret SIGNING_KEY'
  check_tag
  log_in
  site=$(gh api "repos/$GITHUB_REPOSITORY/pages" --jq 'select(.build_type == "workflow") | .html_url') || site=
  [[ -n $site ]] || missing 'the source "GitHub Actions" of GitHub Pages'
  echo "releases=${site%/}"
  echo "prefix=$prefix"
}

# The chart is signed as `make release` packed it, so it cannot be corrected here.
push() {
  local chart=$1/$version/lbd-$version.tgz image
  image=$(tar -xzOf "$chart" lbd/values.yaml | sed -n 's/^  repository: //p')
  [[ $image == "$prefix/lbd" ]] ||
    die "$chart names the image \"$image\", expected \"$prefix/lbd\": build it with make release REGISTRY_PREFIX=$prefix"
  log_in
  skopeo copy --all --preserve-digests "oci-archive:$1/$version/lbd-$version-image.tar" "docker://$prefix/lbd:$version"
  helm push "$chart" "oci://$prefix/charts"
}

announce() {
  local fingerprint source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$tag
  fingerprint=$(<"$1/FINGERPRINT")
  gh release create "$tag" --repo "$GITHUB_REPOSITORY" --verify-tag --title "lbd $version" --notes-file - "$1/$version"/* "$1/lbd.gpg" <<END
See the [changelog]($source/CHANGELOG.md). The signing key's fingerprint is \`$fingerprint\`.

| To install | Replace | With |
|---|---|---|
| [packages]($source/docs/packages.md) | \`http://repository.example\` | \`$RELEASES\` |
| [with Helm]($source/docs/helm.md#install) | \`registry.example\` | \`$prefix\` |

The URL serves only the latest version. The files below remain available.
END
}

TAG_PATTERN='^v[0-9]+\.[0-9]+\.[0-9]+$'
case "${1-} $#" in
  'check 1' | 'push 2' | 'announce 2') ;;
  *) die "expected check, push DIRECTORY or announce DIRECTORY, got \"$*\"" ;;
esac
tag=${GITHUB_REF_NAME-}
[[ $tag =~ $TAG_PATTERN ]] || die "expected a tag such as v1.2.3, got \"$tag\""
version=${tag#v}
read_registry
"$@"
