# shellcheck shell=bash
# Runs the chart's rendered pods as a kubelet would: from the image, with their command lines,
# variables, mounts and user. Each has its own network namespace, and a new address at every start.
# A container that exits is not restarted, so that a crash fails the test.
# shellcheck disable=SC2016 # jq has its own variables.
# shellcheck source=deploy/tests/helm.bash
source "$(dirname "${BASH_SOURCE[0]}")/helm.bash"
isolate

domain=rel-etcd-headless.ns.svc.cluster.local
service=rel-etcd.ns.svc.cluster.local
# The process and the address of each running pod, by ordinal.
processes=()
addresses=()
starts=1
# The user and the fsGroup of a pod that names none, as on OpenShift.
assigned_id=1000650000
# How the test's own client connects.
scheme=http
credentials=()

mkdir oci claims volumes secrets
tar -xf "$release.oci.tar" -C oci
umoci unpack --image "oci:$version" image
root=$PWD/image/rootfs
# Only the binaries of `dist --binaries` are linked dynamically.
for library in $(ldd "$root/usr/local/bin/revd" | grep -o '/[^ ]*' || true); do
  install -D "$library" "$root$library"
done
chmod 755 . image

# The containers get no cgroups, but crun rejects a machine with both kinds of hierarchy.
mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs none /run
crun=(crun --root /run/crun --cgroup-manager=disabled)
ip link add pods type bridge
ip address add 10.0.0.1/16 dev pods
ip link set pods up
echo '127.0.0.1 localhost' >hosts
mount --bind hosts /etc/hosts

step() {
  printf '%4d s  %s\n' "$SECONDS" "$*"
}

# The names of the running pods. The client Service leads to the first of them. A reverse lookup
# gives another name, as it may in a cluster.
publish_names() {
  local n
  {
    echo '127.0.0.1 localhost'
    for n in "${!addresses[@]}"; do
      echo "${addresses[n]} pod-$n.invalid rel-etcd-$n.$domain"
    done
    printf '%s\n' "${addresses[@]}" | sed -n "1s/..*/& $service/p"
  } >hosts.new
  # In place, because the pods have mounted the file.
  cat hosts.new >hosts
}

# Writes the ConfigMap and Secret volumes. Secrets that the chart does not create are in secrets/.
update_volumes() {
  local path content
  query '. as $objects | [(pod, job).spec.volumes[]] | unique[] | .name as $volume
    | (select(.configMap) | .configMap.name as $name
        | $objects | object("ConfigMap") | select(.metadata.name == $name).data
        | to_entries[] | "\($volume)/\(.key) \(.value | @base64)"),
      (.secret | values | .secretName as $name
        | first($objects + $existing | object("Secret") | select(.metadata.name == $name)).data
          as $data
        | (.items // ($data | keys | map({key: ., path: .})))[]
        | "\($volume)/\(.path) \($data[.key])")
  ' --slurpfile existing <(find secrets -type f -exec cat {} +) >files
  while read -r path content; do
    mkdir -p "volumes/${path%/*}"
    base64 --decode <<<"$content" >volume.new
    mv volume.new "volumes/$path"
  done <files
}

# create_secret NAME FILE...
create_secret() {
  local file
  for file in "${@:2}"; do
    jq --null-input --arg key "${file##*/}" --rawfile data "$file" '{($key): ($data | @base64)}'
  done | jq --slurp --arg name "$1" '{kind: "Secret", metadata: {name: $name}, data: add}' \
    >"secrets/$1"
}

# Adds the values for a root password, and for mutual TLS on both ports, to $values.
secure() {
  local side names
  local issue=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90)
  for side in client peer; do
    names="DNS:*.$domain"
    [[ $side == peer ]] || names+=,DNS:$service
    mkdir -p "$side"
    "${issue[@]}" -subj "/CN=$side-ca" -keyout "$side/ca.key" -out "$side/ca.crt" 2>/dev/null
    "${issue[@]}" -subj "/CN=rel-etcd-$side" -CA "$side/ca.crt" -CAkey "$side/ca.key" \
      -keyout "$side/key.pem" -out "$side/cert.pem" -addext basicConstraints=CA:FALSE \
      -addext "subjectAltName=$names" 2>/dev/null
    create_secret "$side" "$side"/{ca.crt,cert.pem,key.pem}
    values+=("--set=auth.$side."{secureTransport=true,enableAuthentication=true})
    values+=("--set=auth.$side.existingSecret=$side")
  done
  echo 'pass word' >etcd-root-password
  create_secret root etcd-root-password
  values+=(--set=auth.rbac.{create=true,existingSecret=root})
  scheme=https
  credentials=(--cacert=client/ca.crt --cert=client/cert.pem --key=client/key.pem)
  credentials+=(--user='root:pass word')
}

# prepare NAME TEMPLATE: creates the network, the volumes and the OCI bundle of a pod.
prepare() {
  local volume group
  starts=$((starts + 1))
  address=10.0.$((starts / 200)).$((starts % 200 + 2))
  ip netns add "pod$starts"
  ip link add "pod$starts" master pods up type veth peer eth0 netns "pod$starts"
  ip -netns "pod$starts" -batch - <<<"
    address add $address/16 dev eth0
    link set eth0 up
    link set lo up"
  rm -rf "pods/$1"
  mkdir -p "pods/$1"
  query "$2"'.spec as $pod | $pod.containers[0] as $container
    | ({runAsUser: $id, runAsGroup: 0, fsGroup: $id} + $pod.securityContext
        + $container.securityContext) as $security
    | def source($mount): first($pod.volumes[] | select(.name == $mount)) // {}
        | if .emptyDir then "pods/\($name)/\($mount)"
          elif .configMap or .secret then "volumes/\($mount)"
          else "claims/" + (.persistentVolumeClaim.claimName // "\($mount)-\($name)") end;
    $image[0]
    | .root = {path: "\($here)/image/rootfs", readonly: $security.readOnlyRootFilesystem}
    | .hostname = $name
    | .process.env as $path
    | .process += ($container | process($name) | .env += $path)
    | .process += {terminal: false, capabilities: {}, user: {
        uid: $security.runAsUser, gid: $security.runAsGroup, additionalGids: [$security.fsGroup]}}
    | del(.process.rlimits, .linux.resources)
    | .linux.namespaces |= map(select(.type != "network" and .type != "cgroup"))
        + [{type: "network", path: "/run/netns/\($network)"}]
    | .mounts |= map(select(.destination | startswith("/sys") | not))
        + [{source: "\($here)/hosts", destination: "/etc/hosts", options: ["bind", "ro"]}]
        + [$container.volumeMounts[] | {source: "\($here)/\(source(.name))",
            destination: .mountPath, options: ["bind", if .readOnly then "ro" else "rw" end]}]
  ' --arg name "$1" --arg here "$PWD" --arg network "pod$starts" --argjson id "$assigned_id" \
    --slurpfile image image/config.json >"pods/$1/config.json"
  # A new volume belongs to root and to the pod's fsGroup.
  group=$(jq '.process.user.additionalGids[0]' "pods/$1/config.json")
  jq -r '.mounts[].source | values | select(test("/(claims|pods)/"))' "pods/$1/config.json" |
    while read -r volume; do
      [[ -e $volume ]] || install -d -m 2775 -g "$group" "$volume" "$volume/lost+found"
    done
}

# start ORDINAL...
start() {
  local n
  for n in "$@"; do
    prepare "rel-etcd-$n" pod
    "${crun[@]}" run --bundle "pods/rel-etcd-$n" "rel-etcd-$n" >>"rel-etcd-$n.log" 2>&1 </dev/null &
    processes[n]=$!
    addresses[n]=$address
    wait_until probe startup "$n"
    # As in Kubernetes, a pod may run before its name resolves.
    publish_names
  done
}

# stop SIGNAL ORDINAL...: stops these pods at the same time.
stop() {
  local n status
  for n in "${@:2}"; do
    "${crun[@]}" kill "rel-etcd-$n" "$1"
  done
  for n in "${@:2}"; do
    status=0
    wait "${processes[n]}" || status=$?
    [[ $1 == KILL || $status == 0 || $status == 143 ]]
    unset "processes[n]" "addresses[n]"
  done
  publish_names
}

# probe KIND ORDINAL: runs the rendered startup, liveness or readiness probe.
probe() {
  curl --silent --show-error --fail-with-body --max-time 5 "http://${addresses[$2]}:${probes[$1]}"
}
declare -A probes

# upgrade VALUE...: renders the chart with $values and these. It changes no running pod.
upgrade() {
  local kind
  render "${values[@]}" "${@/#/--set=}"
  for kind in startup liveness readiness; do
    probes[$kind]=$(query "member | .${kind}Probe.httpGet"' as $get
      | .ports[] | select(.name == $get.port) | "\(.containerPort)\($get.path)"')
  done
}

# client ORDINAL ARGUMENT...
client() {
  "$root/usr/local/bin/revctl" --endpoints="$scheme://rel-etcd-$1.$domain:2379" \
    "${credentials[@]}" "${@:2}"
}

has_voters() {
  local expected
  expected=$(seq --format='rel-etcd-%g' --separator=' ' 0 $(($1 - 1)))
  client 0 member list -w json >members.json &&
    equals "$expected" jq -r '[.members[] | if .isLearner then "learner" else .name end]
      | sort | join(" ")' members.json
}

# settles SIZE: waits until exactly these pods are the members, and all of them are ready voters.
settles() {
  local n
  for ((n = 0; n < $1; n++)); do
    wait_until probe readiness "$n"
  done
  wait_until has_voters "$1"
}

# member_id ORDINAL
member_id() {
  client 0 member list | awk -F ', ' -v name="rel-etcd-$1" '$3 == name { print $1 }'
}

# Puts new keys through the first three pods in turn, and records those that were acknowledged.
start_load() {
  touch acknowledged is-loading
  (
    for ((i = 0; i < 50000; i++)); do
      [[ -e is-loading ]] || break
      key=load/$BASHPID-$i
      if client $((i % 3)) --dial-timeout=1s --command-timeout=2s put "$key" value &>/dev/null; then
        echo "$key" >>acknowledged
      fi
      sleep 0.02
    done
  ) &
  load=$!
}

stop_load() {
  rm is-loading
  wait "$load"
}

has_acknowledged() {
  (($(wc -l <acknowledged) >= $1))
}

# has_all_writes SIZE: writes succeed if there is a load, and each member has all acknowledged ones.
has_all_writes() {
  local n
  [[ ! -e is-loading ]] || wait_until has_acknowledged $(($(wc -l <acknowledged) + 10))
  sort acknowledged >expected
  for ((n = 0; n < $1; n++)); do
    wait_until probe liveness "$n"
    wait_until read_keys "$n"
    equals '' comm -23 expected <(sort keys)
  done
}

read_keys() {
  client "$1" get load/ --prefix --keys-only >keys
}
