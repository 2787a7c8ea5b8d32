# shellcheck shell=bash
# Shared by the tests of the Helm chart, which use the packaged chart.
# shellcheck source=deploy/tests/harness.bash
source "$(dirname "${BASH_SOURCE[0]}")/harness.bash"

target=$(cd "$checkout" && realpath -m "${CARGO_TARGET_DIR:-target}")
chart=$dist/revd-$version-chart.tgz
# No test may reach the user's cluster, directly or through a proxy.
unset "${!HELM_@}" "${!KUBERNETES_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export PATH=$target/helm/bin:$target/kubernetes/bin:$PATH KUBECONFIG=$PWD/kubeconfig
export HELM_{CACHE,CONFIG,DATA}_HOME="$PWD/helm" KUBECACHEDIR=$PWD/helm

# render ARGUMENT...: writes the objects of the release `rel` in `ns` to objects.json.
render() {
  helm template rel "$chart" --namespace ns "$@" | tee objects.yaml |
    yq --slurp 'map(values)' >objects.json
}

# query FILTER [OPTION...]: runs jq on those objects.
query() {
  jq --raw-output --compact-output "${@:2}" '
    def object($kind): .[] | select(.kind == $kind);
    def pod: object("StatefulSet").spec.template;
    def member: pod.spec.containers[0];
    def job: object("CronJob").spec.jobTemplate.spec.template;
    def variable($name): .env[] | select(.name == $name).value;
    # The environment and the command line of a container, as the kubelet expands them.
    def process($name):
      def expand($env): gsub("\\$\\((?<key>\\w+)\\)"; $env[.key] // "$(\(.key))");
      (reduce .env[] as $variable ({}; . as $env | .[$variable.name] = ($variable
        | if .value then .value | expand($env)
          else {"metadata.name": $name, "status.podIP": "10.0.0.2"}[.valueFrom.fieldRef.fieldPath]
          end))) as $env
      | {env: ($env | to_entries | map("\(.key)=\(.value)")),
         args: (.command + .args | map(expand($env)))};
  '"$1" objects.json
}

# equals EXPECTED COMMAND...
equals() {
  local output
  output=$("${@:2}")
  if [[ $output != "$1" ]]; then
    printf 'expected "%s" from: %s\n%s\n' "$1" "${*:2}" "$output" >&2
    return 1
  fi
}

# rejects TEXT COMMAND...: the command fails, and its output contains the text.
rejects() {
  local output
  if output=$("${@:2}" 2>&1) || [[ $output != *"$1"* ]]; then
    printf 'expected a failure and "%s" from: %s\n%s\n' "$1" "${*:2}" "$output" >&2
    return 1
  fi
}

# recipe NAME: prints the YAML block of the guide that starts with the comment `# NAME`.
recipe() {
  sed -n "/^# $1\$/,/^\`\`\`/{/^\`\`\`/!p}" "$checkout/docs/guides/kubernetes.md" | grep .
}
