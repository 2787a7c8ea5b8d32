//! Fetches and builds the clients that are not written in Rust.
//!
//! All output goes to `clients` in the target directory. Packages are fetched again when the file
//! that pins their versions changes.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// A client executable that runs the session against the address in its last argument.
pub struct Program {
    path: OsString,
    arguments: Vec<OsString>,
    variables: Vec<(&'static str, OsString)>,
}

impl Program {
    fn new(path: impl Into<OsString>, arguments: &[&dyn AsRef<std::ffi::OsStr>]) -> Self {
        let arguments = arguments.iter().map(|argument| argument.as_ref().to_owned()).collect();
        Self { path: path.into(), arguments, variables: Vec::new() }
    }

    /// The command that runs the session against this address.
    pub fn against(&self, address: &str) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).arg(address).envs(self.variables.iter().cloned());
        command
    }
}

/// The source directory of a client, and the directory for its packages and build output.
struct ClientDirs {
    source: PathBuf,
    target: PathBuf,
}

impl ClientDirs {
    fn of(language: &str) -> Self {
        let source =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/clients").join(language);
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("clients");
        Self { source, target: target.join(language) }
    }

    /// Those of the manual's example of service discovery.
    fn of_example(language: &str) -> Self {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples");
        let source = examples.join("service-discovery").join(language);
        Self { source, ..Self::of(&format!("discovery-{language}")) }
    }

    /// Fetches the packages that a file lists.
    fn fetch(&self, list: &str, command: &mut Command) {
        let wanted = std::fs::read(self.source.join(list)).unwrap();
        let mark = self.target.join("fetched");
        if std::fs::read(&mark).is_ok_and(|fetched| fetched == wanted) {
            return;
        }
        let _ = std::fs::remove_dir_all(&self.target);
        std::fs::create_dir_all(&self.target).unwrap();
        self.build(command);
        std::fs::write(mark, wanted).unwrap();
    }

    /// Runs a compiler or a package manager, and asserts that it succeeds.
    fn build(&self, command: &mut Command) {
        let output = command.current_dir(&self.source).output().unwrap();
        assert!(output.status.success(), "{command:?}: {}", transcript(&output));
    }
}

fn transcript(output: &std::process::Output) -> String {
    [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text)).concat()
}

/// The directory of the .proto files.
fn protos() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/api/proto")
}

/// clientv3.
pub fn go() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(make_go)
}

/// clientv3, for the session with TLS.
pub fn secure_go() -> Program {
    Program::new(Path::new(&go().path).with_file_name("secure"), &[])
}

/// One of the classes: `Jetcd`, `Generated`, or `Secure` for the session with TLS.
pub fn java(class: &str) -> Program {
    // The optimizing JIT compiler does not pay off in such a short run.
    Program::new("java", &[&"-XX:TieredStopAtLevel=1", &"-cp", classes(), &class])
}

fn classes() -> &'static OsString {
    static MADE: OnceLock<OsString> = OnceLock::new();
    MADE.get_or_init(make_classes)
}

/// grpc-js.
pub fn node() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(make_node)
}

/// etcd3, for the session with TLS.
pub fn secure_node() -> Program {
    let mut program = Program::new("node", &[&ClientDirs::of("node").source.join("secure.js")]);
    program.variables.clone_from(&node().variables);
    program
}

/// grpcio.
pub fn python() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(make_python)
}

/// etcd3 for Python, for the session with TLS. It needs an older protobuf than the other session.
pub fn python_etcd3() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(|| python_with(&ClientDirs::of("python-etcd3"), "secure.py"))
}

/// etcd3gw for Python, which uses the JSON gateway.
pub fn python_etcd3gw() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(|| python_with(&ClientDirs::of("python-etcd3gw"), "session.py"))
}

/// The example of service discovery with clientv3.
pub fn discovery_in_go() -> Program {
    let place = ClientDirs::of_example("go");
    let path = place.target.join("discovery");
    place.build(&mut go_build(&path));
    Program::new(path, &[])
}

/// The same with etcd3 for Python.
pub fn discovery_in_python() -> Program {
    python_with(&ClientDirs::of_example("python"), "discovery.py")
}

/// The same with etcd-client for Rust. It is outside the workspace, so it is linted here.
pub fn discovery_in_rust() -> Program {
    let place = ClientDirs::of_example("rust");
    for arguments in [&["clippy", "--locked", "--", "-D", "warnings"][..], &["build", "--locked"]] {
        place.build(Command::new("cargo").env("CARGO_TARGET_DIR", &place.target).args(arguments));
    }
    Program::new(place.target.join("debug/discovery"), &[])
}

/// Builds both executables, `session` and `secure`, in one directory.
fn make_go() -> Program {
    let place = ClientDirs::of("go");
    place.fetch("go.sum", Command::new("go").args(["mod", "download"]));
    place.build(go_build(&place.target).args([".", "./secure"]));
    Program::new(place.target.join("session"), &[])
}

/// Has the settings of the newest etcd's build, to share its build cache.
fn go_build(output: &Path) -> Command {
    let mut build = Command::new("go");
    build.env("CGO_ENABLED", "0").args(["build", "-buildvcs=false", "-o"]).arg(output);
    build
}

/// Compiles the Java sessions, and returns their class path.
fn make_classes() -> OsString {
    let place = ClientDirs::of("java");
    let jars = place.target.join("jars");
    let mut fetch = Command::new("mvn");
    fetch.args(["--batch-mode", "--quiet", "dependency:copy-dependencies"]);
    place.fetch("pom.xml", fetch.arg(format!("-DoutputDirectory={}", jars.display())));
    let jars = jars.join("*");
    let mut build = Command::new("javac");
    build.arg("-cp").arg(&jars).arg("-d").arg(&place.target);
    place.build(build.args(["Generated.java", "Jetcd.java", "Secure.java"]));
    [place.target.as_os_str(), ":".as_ref(), jars.as_ref()].into_iter().collect()
}

fn make_node() -> Program {
    let place = ClientDirs::of("node");
    let mut fetch = Command::new("sh");
    // npm installs the packages next to `package.json`.
    fetch.args(["-c", r#"cp package*.json "$0" && npm ci --ignore-scripts --prefix "$0""#]);
    place.fetch("package-lock.json", fetch.arg(&place.target));
    let mut program = Program::new("node", &[&place.source.join("session.js"), &protos()]);
    program.variables.push(("NODE_PATH", place.target.join("node_modules").into()));
    program
}

fn make_python() -> Program {
    let place = ClientDirs::of("python");
    let program = python_with(&place, "session.py");
    let mut build = Command::new("python3");
    build.env("PYTHONPATH", &place.target).args(["-m", "grpc_tools.protoc"]);
    for option in ["--python_out", "--grpc_python_out"] {
        build.arg(option).arg(&place.target);
    }
    build.arg("--proto_path").arg(protos()).arg("mvccpb/kv.proto");
    build.args(["google/api/annotations.proto", "google/api/http.proto"]);
    for name in ["header", "kv", "lease", "watch"] {
        build.arg(format!("etcdserverpb/{name}.proto"));
    }
    place.build(&mut build);
    program
}

/// A Python script, with the packages from the `requirements.txt` next to it.
fn python_with(place: &ClientDirs, file: &str) -> Program {
    let mut fetch = Command::new("python3");
    fetch.args(["-m", "pip", "install", "--requirement", "requirements.txt", "--target"]);
    place.fetch("requirements.txt", fetch.arg(&place.target));
    let mut program = Program::new("python3", &[&place.source.join(file)]);
    program.variables.push(("PYTHONPATH", place.target.clone().into()));
    program
}
