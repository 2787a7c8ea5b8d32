//! Fetches and builds the clients that are not written in Rust.
//!
//! All that this leaves behind is in `clients` in the target folder. Packages are fetched anew when
//! the file that names their versions has changed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// A program that plays the session against the address that comes as its last argument.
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

    /// The command that plays against this address.
    pub fn against(&self, address: &str) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).arg(address).envs(self.variables.iter().cloned());
        command
    }
}

/// Where the source of a language is, and where what it needs and what is built goes.
struct Place {
    source: PathBuf,
    target: PathBuf,
}

impl Place {
    fn of(language: &str) -> Self {
        let source =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/clients").join(language);
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("clients");
        Self { source, target: target.join(language) }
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

    /// Runs a compiler or a package manager, which has to succeed.
    fn build(&self, command: &mut Command) {
        let output = command.current_dir(&self.source).output().unwrap();
        assert!(output.status.success(), "{command:?}: {}", said(&output));
    }
}

fn said(output: &std::process::Output) -> String {
    [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text)).concat()
}

/// The folder of the .proto files.
fn protos() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("api").join("proto")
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
    // The best code is not worth its compilation in a run this short.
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
    let mut program = Program::new("node", &[&Place::of("node").source.join("secure.js")]);
    program.variables.clone_from(&node().variables);
    program
}

/// grpcio.
pub fn python() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(make_python)
}

/// etcd3 for Python, for the session with TLS. It takes an older protobuf than the other session.
pub fn python_etcd3() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(|| python_with(&Place::of("python-etcd3"), "secure.py"))
}

/// etcd3gw for Python, which speaks JSON.
pub fn python_etcd3gw() -> &'static Program {
    static MADE: OnceLock<Program> = OnceLock::new();
    MADE.get_or_init(|| python_with(&Place::of("python-etcd3gw"), "session.py"))
}

/// Both sessions: `session`, and `secure` beside it.
fn make_go() -> Program {
    let place = Place::of("go");
    place.fetch("go.sum", Command::new("go").args(["mod", "download"]));
    // As the newest etcd is built, which has compiled most of it.
    let mut build = Command::new("go");
    build.env("CGO_ENABLED", "0").args(["build", "-buildvcs=false", "-o"]).arg(&place.target);
    place.build(build.args([".", "./secure"]));
    Program::new(place.target.join("session"), &[])
}

/// The sessions for Java, and what they need, as a path of classes.
fn make_classes() -> OsString {
    let place = Place::of("java");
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
    let place = Place::of("node");
    let mut fetch = Command::new("sh");
    // npm puts the packages beside their list.
    fetch.args(["-c", r#"cp package*.json "$0" && npm ci --ignore-scripts --prefix "$0""#]);
    place.fetch("package-lock.json", fetch.arg(&place.target));
    let mut program = Program::new("node", &[&place.source.join("session.js"), &protos()]);
    program.variables.push(("NODE_PATH", place.target.join("node_modules").into()));
    program
}

fn make_python() -> Program {
    let place = Place::of("python");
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

/// A file for Python, with the packages that are listed beside it.
fn python_with(place: &Place, file: &str) -> Program {
    let mut fetch = Command::new("python3");
    fetch.args(["-m", "pip", "install", "--requirement", "requirements.txt", "--target"]);
    place.fetch("requirements.txt", fetch.arg(&place.target));
    let mut program = Program::new("python3", &[&place.source.join(file)]);
    program.variables.push(("PYTHONPATH", place.target.clone().into()));
    program
}
