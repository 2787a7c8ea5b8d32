//! The rules under `/registry/`, with made-up objects and with a real kube-apiserver.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};

use revd_requires::requires;
use serde_json::{Value, json};

use super::*;
use crate::support::certificates::Authority;
use crate::support::free_port;

#[test]
fn objects_return_in_order_and_one_in_each_revision() {
    for kind in kinds() {
        let cluster = &start_with(kind, &[]);
        let put = |key: &str, metadata: Value| {
            run(cluster, &format!("put /registry/{key} '{}'", json!({ "metadata": metadata })));
        };
        put("sets/owner", json!({ "uid": "1" }));
        put("pods/child", json!({ "uid": "2", "ownerReferences": [{ "uid": "1" }] }));
        put("pods/ending", json!({ "uid": "3", "deletionTimestamp": "2026-01-01T00:00:00Z" }));
        put("namespaces/ns", json!({ "uid": "4" }));
        put("leases/lock", json!({ "uid": "5" }));
        run(cluster, "put /registry/secrets/s k8s:enc:aesgcm:v1:key1:x; put compact_rev_key 1");
        run(cluster, "del '' --prefix");
        put("pods/child", json!({ "uid": "6" }));
        expect(cluster, "undo '' --to 8 --yes", 0, "aesgcm:v1:key1");
        // The restored object has a new create revision, but its UID shows that it is the same.
        put("sets/owner", json!({ "uid": "1", "generation": 2 }));
        expect(cluster, "undo '' --to 8 --yes --include-ephemeral --dry-run", 0, "1 key to create");
        expect(cluster, "undo / --to 8 --yes", 0, "1 key skipped: already being deleted");
        let expected = r#"11  create  "/registry/namespaces/ns"
12  create  "/registry/sets/owner"
13  delete  "/registry/pods/child"
14  create  "/registry/pods/child"
15  create  "/registry/secrets/s"
16  update  "/registry/sets/owner"
17  update  "/registry/sets/owner"
"#;
        assert_eq!(run(cluster, "history '' --prefix --from 11 --keys-only"), expected);
    }
}

const OBJECTS: usize = 20;
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A process that writes to a file, and is killed on drop.
struct Process(Child, PathBuf);

impl Process {
    fn start(command: &mut Command, directory: &Path) -> Self {
        let (file, path) = tempfile::NamedTempFile::new_in(directory).unwrap().keep().unwrap();
        Self(command.stderr(file.try_clone().unwrap()).stdout(file).spawn().unwrap(), path)
    }

    /// The sorted UIDs in a watch's events of this type.
    fn seen(&self, kind: &str) -> Vec<String> {
        let output = fs::read_to_string(&self.1).unwrap();
        let events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        uids(events.filter(|event| event["type"] == kind).map(|event| event["object"].clone()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        if std::thread::panicking() {
            let output = fs::read(&self.1).unwrap_or_default();
            eprintln!("{}", text(&output[output.len().saturating_sub(4000)..]));
        }
    }
}

fn uids(objects: impl Iterator<Item = Value>) -> Vec<String> {
    let mut uids: Vec<_> = objects.map(|object| object["metadata"]["uid"].to_string()).collect();
    uids.sort();
    uids
}

fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("kubernetes").join("bin").join(name)
}

/// A kube-apiserver that encrypts secrets.
struct ApiServer<'a> {
    cluster: &'a Deployment,
    port: u16,
    _process: Process,
}

impl<'a> ApiServer<'a> {
    fn start(cluster: &'a Deployment) -> Self {
        Self::start_at(cluster, &Authority::new(cluster.dir(), "ca"), "registry")
    }

    fn start_at(cluster: &'a Deployment, authority: &Authority, prefix: &str) -> Self {
        let (port, pair) = (free_port(), authority.issue(prefix));
        let key = json!({ "name": "key1", "secret": "MDEyMzQ1Njc4OWFiY2RlZg==" });
        let encryption = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": [key]}}]}],
        });
        fs::write(cluster.dir().join("encryption"), encryption.to_string()).unwrap();
        fs::write(cluster.dir().join("tokens"), "token,admin,1,system:masters\n").unwrap();
        fs::write(cluster.dir().join("kubeconfig"), "").unwrap();
        let mut command = cluster.command(program("kube-apiserver"));
        command
            .args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--cert-dir=."])
            .args(["--secure-port", &port.to_string(), "--etcd-servers", &cluster.endpoints[0]])
            .args(["--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24"])
            .args(["--tls-cert-file", &pair.cert, "--tls-private-key-file", &pair.key])
            .args(["--service-account-key-file", &pair.cert, "--service-account-issuer=test"])
            .args(["--service-account-signing-key-file", &pair.key, "--token-auth-file=tokens"])
            .arg(format!("--etcd-prefix=/{prefix}"))
            .arg("--encryption-provider-config=encryption");
        let server = Self { cluster, port, _process: Process::start(&mut command, cluster.dir()) };
        wait_until("the API server is ready", || {
            ["/readyz", "/api/v1/namespaces/default"].iter().all(|path| server.get(path).is_some())
        });
        server
    }

    fn kubectl(&self, verb: &str, path: &str) -> Command {
        let mut command = self.cluster.command(program("kubectl"));
        command.args([
            "--kubeconfig=kubeconfig",
            "--certificate-authority=ca.pem",
            "--token=token",
        ]);
        command.args([
            "--server",
            &format!("https://127.0.0.1:{}", self.port),
            verb,
            "--raw",
            path,
        ]);
        command.env("HOME", self.cluster.dir());
        command
    }

    fn get(&self, path: &str) -> Option<Vec<u8>> {
        let output = self.kubectl("get", path).output().unwrap();
        output.status.success().then_some(output.stdout)
    }

    fn list(&self, path: &str) -> Option<Vec<String>> {
        let list: Value = serde_json::from_slice(&self.get(path)?).unwrap();
        Some(uids(list["items"].as_array().into_iter().flatten().cloned()))
    }

    fn create(&self, path: &str, object: &Value) {
        fs::write(self.cluster.dir().join("object"), object.to_string()).unwrap();
        let output = self.kubectl("create", path).args(["-f", "object"]).output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    fn watch(&self, path: &str) -> Process {
        Process::start(&mut self.kubectl("get", &format!("{path}?watch=1")), self.cluster.dir())
    }

    fn create_crd(&self, kind: &str, plural: &str) {
        let schema = json!({ "openAPIV3Schema": { "type": "object" } });
        let crd = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.example.com") },
            "spec": {
                "group": "example.com", "scope": "Namespaced",
                "names": { "kind": kind, "plural": plural },
                "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
            },
        });
        self.create(CRDS, &crd);
    }

    fn create_objects(&self, name: &str) {
        for (path, version, kind) in [
            (WIDGETS, "example.com/v1", "Widget"),
            (SECRETS, "v1", "Secret"),
            (CONFIG_MAPS, "v1", "ConfigMap"),
        ] {
            let metadata = json!({ "name": name });
            self.create(path, &json!({"apiVersion": version, "kind": kind, "metadata": metadata}));
        }
    }
}

#[requires(kubernetes)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn an_api_server_that_reaches_its_quota_does_not_affect_another() {
    let cluster = crate::deployment::Plan::new(Kind::Revd, 1).start();
    let authority = Authority::new(cluster.dir(), "ca");
    let [full, other] = ["a", "b"].map(|prefix| ApiServer::start_at(&cluster, &authority, prefix));
    run(&cluster, "quota set /a/ --bytes 1MB");
    let create = |api: &ApiServer<'_>, number: usize| {
        let (metadata, data) =
            (json!({ "name": format!("m{number}") }), json!({ "k": "v".repeat(200_000) }));
        let object =
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data });
        fs::write(cluster.dir().join("object"), object.to_string()).unwrap();
        text(&api.kubectl("create", CONFIG_MAPS).args(["-f", "object"]).output().unwrap().stderr)
    };
    let error = (0..5).map(|number| create(&full, number)).find(|error| !error.is_empty());
    assert!(error.as_ref().is_some_and(|it| it.contains("quota of the prefix")), "{error:?}");
    (0..OBJECTS).for_each(|number| assert_eq!(create(&other, number), ""));
    assert_eq!(run(&cluster, "alarm list"), "");
    assert!([&full, &other].iter().all(|api| api.get("/readyz").is_some()));
    assert!(full.kubectl("delete", CONFIG_MAPS).output().unwrap().status.success());
    assert_eq!(create(&full, 0), "");
}

#[requires(kubernetes)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn an_api_server_works_with_a_read_replica_as_its_only_endpoint() {
    let mut cluster = crate::deployment::Plan::new(Kind::Revd, 1).start();
    let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let added = cluster.succeed(&["member", "add", "replica", "--learner", "--peer-urls", &peer]);
    let members = added.lines().find_map(|it| it.strip_prefix("ETCD_INITIAL_CLUSTER=")).unwrap();
    let mut command = cluster.command(env!("CARGO_BIN_EXE_revd"));
    command.args(["--name=replica", "--read-replica", "--initial-cluster-state=existing"]);
    command.args(["--listen-client-urls", &client, "--listen-peer-urls", &peer]);
    let _replica = Process::start(command.args(["--initial-cluster", members]), cluster.dir());
    cluster.endpoints = vec![client];
    let api = ApiServer::start(&cluster);
    api.create_crd("Widget", "widgets");
    wait_until("the CRD is served", || api.list(WIDGETS).is_some());
    let watcher = api.watch(CONFIG_MAPS);
    (0..OBJECTS).for_each(|n| api.create_objects(&format!("object-{n}")));
    let created = api.list(CONFIG_MAPS).unwrap();
    assert_eq!(created.len(), OBJECTS);
    wait_until("the watcher has all objects", || watcher.seen("ADDED") == created);
    assert!(api.kubectl("delete", CONFIG_MAPS).output().unwrap().status.success());
    wait_until("all are deleted", || watcher.seen("DELETED") == created);
}

#[requires(kubernetes)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn an_api_server_that_keeps_running_forgets_what_a_restore_has_lost() {
    let cluster = crate::deployment::Plan::new(Kind::Revd, 1).start();
    let mut restored = crate::deployment::Plan::new(Kind::Revd, 0).start();
    restored.plan = cluster.plan.clone();
    let api = ApiServer::start(&cluster);
    let create = |name: &str| {
        let metadata = json!({ "name": name });
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        api.create(CONFIG_MAPS, &object);
    };
    // Version 0 reads the API server's cache.
    let cached = || api.list(&format!("{CONFIG_MAPS}?resourceVersion=0"));
    create("saved");
    let saved = api.list(CONFIG_MAPS);
    run(&cluster, "snapshot save a.db");
    create("lost");
    wait_until("the cache has both", || cached().is_some_and(|it| it.len() == 2));

    cluster.signal(0, rustix::process::Signal::KILL);
    let (url, data) =
        (format!("http://127.0.0.1:{}", cluster.plan.ports[0].1), restored.dir().join("m0"));
    let identity =
        format!("--name=m0 --initial-cluster=m0={url} --initial-advertise-peer-urls={url}");
    run(&cluster, &format!("snapshot restore a.db {identity} --data-dir {}", data.display()));
    restored.members.push(None);
    restored.start_member(0);
    wait_until("the cache has only the saved object", || cached() == saved);
    let watcher = api.watch(CONFIG_MAPS);
    create("new");
    let all = api.list(CONFIG_MAPS).unwrap();
    assert_eq!(all.len(), 2);
    wait_until("the watcher has the new object", || watcher.seen("ADDED") == all);
}

#[requires(newest_etcd, kubernetes)]
#[test]
#[ignore = "long tier: cargo xtask long revctl"]
fn a_deleted_crd_and_its_objects_return_from_the_archive_with_their_uids() {
    let (archive, cluster) = start_archiving();
    let api = ApiServer::start(&cluster);
    api.create_crd("Widget", "widgets");
    wait_until("the CRD is served", || api.list(WIDGETS).is_some());
    (0..OBJECTS).for_each(|n| api.create_objects(&format!("object-{n}")));
    let paths = [CRDS, SECRETS, CONFIG_MAPS, WIDGETS];
    let originals = paths.map(|path| api.list(path).unwrap());
    assert_eq!(originals.each_ref().map(Vec::len), [1, OBJECTS, OBJECTS, OBJECTS]);
    let mut watchers = paths.map(|path| api.watch(path));
    let seen = |kind: &str| watchers.each_ref().map(|watcher| watcher.seen(kind));
    wait_until("the watchers run", || seen("ADDED") == originals);

    let before = revision(&cluster);
    for path in [format!("{CRDS}/widgets.example.com").as_str(), SECRETS, CONFIG_MAPS] {
        assert!(api.kubectl("delete", path).output().unwrap().status.success());
    }
    wait_until("all are deleted", || seen("DELETED")[..3] == originals[..3]);
    wait_until("the CRD is not served", || api.list(WIDGETS).is_none());
    assert_eq!(dump(&cluster, "/registry/example.com/"), "");
    compact(&cluster);
    let undo = format!("undo /registry/ --to {before} --yes");
    expect(&cluster, &undo, 1, "was compacted");
    expect(&cluster, &format!("{undo} --archive {}", url(archive.path())), 0, "aesgcm:v1:key1");
    for (path, original) in paths.iter().zip(&originals) {
        wait_until("the UIDs are back", || api.list(path).as_ref() == Some(original));
    }

    // The API server ends the watches of a deleted CRD's objects, so this watcher reconnects.
    watchers[3] = api.watch(WIDGETS);
    // A repeated event would arrive before those of these objects.
    api.create_crd("Last", "lasts");
    api.create_objects("last");
    for ((path, watcher), original) in paths.into_iter().zip(&watchers).zip(originals) {
        let mut expected = api.list(path).unwrap();
        let last = expected.iter().find(|uid| !original.contains(uid)).unwrap().clone();
        wait_until("the last object is seen", || watcher.seen("ADDED").contains(&last));
        expected.extend(original.into_iter().filter(|_| path != WIDGETS));
        expected.sort();
        assert_eq!(watcher.seen("ADDED"), expected, "{path}");
        assert!(path == CRDS || watcher.seen("MODIFIED").is_empty(), "{path}");
    }
}
