//! Fault injection for layout transitions: cuts the power at every step, then compares all files.

use std::collections::BTreeMap;

use revd_disk::{Effect, Fault, File, Kind, Open, Operation, Sim};

use super::*;
use crate::bootstrap::{DataDir, lock_layout};

const LINK: &str = "link to ";
const ETCD_SEGMENTS: [&str; 3] =
    ["0000000000000000-0000000000000000.wal", "0000000000000001-0000000000000009.wal", "0.tmp"];

/// The content of each file, by path.
type Files = BTreeMap<String, String>;

/// A simulated disk with symbolic links, stored as files, and a second file system at `mount`.
#[derive(Debug)]
struct LinkingDisk {
    sim: Sim,
    mount: &'static str,
}

fn read(sim: &Sim, path: &Path) -> Result<String, Error> {
    let file = sim.open(path, Open::read())?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

impl LinkingDisk {
    fn resolve(&self, path: &Path) -> PathBuf {
        let step = |resolved: PathBuf, part| {
            let next = resolved.join(part);
            self.link_target(&next).ok().flatten().unwrap_or(next)
        };
        path.components().fold(PathBuf::new(), step)
    }

    fn resolve_parent(&self, path: &Path) -> PathBuf {
        self.resolve(path.parent().unwrap()).join(path.file_name().unwrap())
    }

    fn on_one_file_system(&self, from: &Path, to: &Path) -> Result<[PathBuf; 2], Error> {
        let [from, to] = [from, to].map(|path| self.resolve_parent(path));
        if from.starts_with(self.mount) != to.starts_with(self.mount) {
            return Err(Error::new(Operation::Rename, &from, Kind::OtherDisk));
        }
        Ok([from, to])
    }
}

impl Disk for LinkingDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>, Error> {
        self.sim.open(&self.resolve(path), how)
    }
    fn create_dir(&self, path: &Path) -> Result<(), Error> {
        self.sim.create_dir(&self.resolve(path))
    }
    fn rename(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let [from, to] = self.on_one_file_system(from, to)?;
        self.sim.rename(&from, &to)
    }
    fn rename_dir(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let [from, to] = self.on_one_file_system(from, to)?;
        self.sim.rename_dir(&from, &to)
    }
    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.sim.remove(&self.resolve_parent(path))
    }
    fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        self.sim.remove_dir(&self.resolve_parent(path))
    }
    fn list(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.sim.list(&self.resolve(dir))
    }
    fn exists(&self, path: &Path) -> Result<bool, Error> {
        self.sim.exists(&self.resolve(path))
    }
    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        self.sim.sync_dir(&self.resolve(dir))
    }
    fn lock(&self, path: &Path) -> Result<Lock, Error> {
        self.sim.lock(&self.resolve(path))
    }
    fn link_dir(&self, at: &Path, to: &Path) -> Result<Option<PathBuf>, Error> {
        if self.exists(at)? {
            return Ok(Some(self.resolve(at)).filter(|found| found != to));
        }
        let text = format!("{LINK}{}", to.display());
        revd_disk::replace_file(&self.sim, at, text.as_bytes()).map(|()| None)
    }
    fn link_target(&self, path: &Path) -> Result<Option<PathBuf>, Error> {
        let text = read(&self.sim, path).unwrap_or_default();
        Ok(text.strip_prefix(LINK).map(PathBuf::from))
    }
}

/// A data directory `/d`, and the flags of its member.
#[derive(Clone, Debug)]
struct Case {
    files: Files,
    wal_dir: Option<&'static str>,
    mount: &'static str,
}

impl Case {
    /// Each file's content is its original path.
    fn with(mut self, dir: &str, names: &[&str]) -> Self {
        let paths = names.iter().map(|name| format!("{dir}/{name}"));
        self.files.extend(paths.map(|path| (path.clone(), path)));
        self
    }

    fn empty(wal_dir: Option<&'static str>) -> Self {
        Self { files: Files::new(), wal_dir, mount: "/fast" }
    }

    fn with_etcd(self) -> Self {
        let wal_dir = self.wal_dir.unwrap_or("/d/member/wal");
        self.with("/d/member/snap", &["db", "1-3.snap"]).with(wal_dir, &ETCD_SEGMENTS)
    }

    /// A member as earlier releases leave it.
    fn flat(wal_dir: Option<&'static str>) -> Self {
        let mut case = Self::empty(wal_dir).with("/d", &["lock", "vote", "tree"]);
        let mut log = "/d/wal".to_owned();
        if let Some(dir) = wal_dir.filter(|dir| !["/d", "/d/wal"].contains(dir)) {
            log = format!("{dir}/wal");
            case.files.insert("/d/wal".to_owned(), format!("{LINK}{log}"));
        }
        case.with(&log, &["1.wal", "2.wal", "1.spare"])
    }

    fn imported(wal_dir: Option<&'static str>) -> Self {
        Self::flat(wal_dir).with("/d", &["from-etcd"]).with_etcd()
    }

    fn mounted_at(self, mount: &'static str) -> Self {
        Self { mount, ..self }
    }

    fn create(&self) -> Sim {
        let sim = Sim::new(1);
        for (path, text) in &self.files {
            sim.create_dir(Path::new(path).parent().unwrap()).unwrap();
            revd_disk::replace_file(&sim, Path::new(path), text.as_bytes()).unwrap();
        }
        sim
    }

    fn disk(&self, sim: &Sim) -> Arc<dyn Disk> {
        Arc::new(LinkingDisk { sim: sim.clone(), mount: self.mount })
    }

    /// Does what a server start does to the directory. The import writes placeholder files.
    fn start(&self, sim: &Sim) -> Result<PathBuf, DirectoryError> {
        let disk = self.disk(sim);
        let directory = DataDir::lock(&disk, Path::new("/d"), self.wal_dir.map(Path::new))?;
        let layout = directory.layout();
        if directory.contents() == Contents::Etcd {
            let staging = layout.begin_import(true)?;
            let import = || {
                disk.create_dir(&staging.join(WAL))?;
                ["tree", "wal/1.wal", "vote"].iter().try_for_each(|name| {
                    revd_disk::replace_file(&*disk, &staging.join(name), name.as_bytes())
                })
            };
            import().map_err(|source| layout.unwritable(source))?;
            layout.commit_import(Origin::Etcd)?;
        }
        layout.resume(directory.contents())
    }

    fn revert(&self, sim: &Sim) -> Result<Option<PathBuf>, DirectoryError> {
        lock_layout(&self.disk(sim), Path::new("/d"), self.wal_dir.map(Path::new))?.0.revert()
    }

    /// Does what the server does to the directory of a removed self-managed member.
    fn start_over(&self, sim: &Sim) -> Result<(), DirectoryError> {
        let layout = lock_layout(&self.disk(sim), Path::new("/d"), self.wal_dir.map(Path::new))?.0;
        match layout.inspect()? {
            Contents::Member => layout.set_aside(false).map(drop),
            Contents::Empty => layout.clear_leftovers(),
            other => panic!("{other:?}"),
        }
    }

    /// This case after a start.
    fn started(&self) -> Self {
        let sim = self.create();
        self.start(&sim).unwrap();
        Self { files: all_files(&sim), ..self.clone() }
    }

    fn content(&self, sim: &Sim, path: &str) -> String {
        let disk = LinkingDisk { sim: sim.clone(), mount: self.mount };
        read(sim, &disk.resolve(Path::new(path))).unwrap()
    }
}

/// All files except locks and the write probe.
fn all_files(sim: &Sim) -> Files {
    let (mut found, mut paths) = (Files::new(), vec![PathBuf::from("/")]);
    while let Some(path) = paths.pop() {
        match sim.list(&path) {
            Ok(names) => paths.extend(names.iter().map(|name| path.join(name))),
            Err(_) if path.ends_with("lock") || path.ends_with(".touch") => {}
            Err(_) => drop(found.insert(path.display().to_string(), read(sim, &path).unwrap())),
        }
    }
    found
}

/// Whether etcd gets past its checks of the directory. The system tests confirm both reasons.
fn etcd_starts(files: &Files) -> bool {
    !files.contains_key("/d/proxy") && !files.contains_key("/d/member/snap")
}

fn earlier_release_starts(files: &Files) -> bool {
    files.get("/d/vote").is_none_or(|vote| !vote.starts_with(VOTE_NOTICE_ID))
}

fn contains(files: &Files, part: &Files) -> bool {
    part.iter().all(|(path, text)| path.ends_with("lock") || files.get(path) == Some(text))
}

/// Interrupts `run` at every step by a power cut or a kill, then once more while it resumes. After
/// each interruption `check` must hold, and in the end the files are those of an undisturbed run.
fn interrupt_everywhere(case: &Case, run: impl Fn(&Sim) -> bool, check: impl Fn(&Files) -> bool) {
    let (before, undisturbed) = (case.create(), case.create());
    assert!(run(&undisturbed), "{case:#?}");
    let (steps, expected) =
        (undisturbed.operations() - before.operations(), all_files(&undisturbed));
    assert!(steps > 15, "{steps} steps");
    let seeds = 64 / revd_sim::sample(16);
    for (step, seed) in (0..=steps).flat_map(|step| (0..seeds).map(move |seed| (step, seed))) {
        let (sim, seed) = (before.fork(), seed + step * seeds);
        for moment in [step, seed.wrapping_mul(0x9e37_79b9) % steps] {
            sim.crash_at(sim.operations() + moment);
            run(&sim);
            if moment == step && seed % 4 == 0 {
                sim.kill();
            } else {
                sim.crash(seed);
            }
            let files = all_files(&sim);
            assert!(check(&files), "step {step}, seed {seed}: {case:#?} became {files:#?}");
        }
        assert!(run(&sim), "step {step}, seed {seed}: {:#?}", all_files(&sim));
        sim.crash(seed);
        assert_eq!(all_files(&sim), expected, "step {step}, seed {seed}: {case:#?}");
    }
}

fn flat_cases() -> Vec<Case> {
    let wal_dirs = ["/fast", "/d", "/d/wal", "/d/log", "/d/member/wal"];
    let mut cases: Vec<Case> = wal_dirs.into_iter().map(|dir| Case::flat(Some(dir))).collect();
    let refilling = Case::flat(None).with("/d", &["refill"]).with("/d/damaged", &["tree", "0.wal"]);
    let mut without_tree = refilling.clone();
    without_tree.files.remove("/d/tree");
    cases.extend([
        Case::flat(None),
        Case::flat(None).mounted_at("/d/wal"),
        Case::imported(None),
        Case::imported(Some("/fast")),
        Case::imported(Some("/d/log")),
        Case::imported(None).mounted_at("/d/member"),
        refilling.mounted_at("/d/member"),
        without_tree,
    ]);
    cases
}

#[test]
fn an_upgrade_moves_every_file_to_its_new_path() {
    for case in flat_cases() {
        let sim = case.create();
        assert_eq!(case.start(&sim).unwrap(), Path::new("/d/member/revd"));
        for path in case.files.keys().filter(|path| !["/d/lock", "/d/wal"].contains(&&***path)) {
            let (dir, name) = path.rsplit_once('/').unwrap();
            let new_dir = match dir {
                "/d/member/snap" => "/d/member/etcd-before-revd/snap".to_owned(),
                "/d/member/wal" => "/d/member/etcd-before-revd/wal".to_owned(),
                _ if is_etcd_wal(name) => format!("{dir}/etcd-before-revd"),
                _ if dir.ends_with("/wal") => "/d/member/revd/wal".to_owned(),
                _ => dir.replacen("/d", "/d/member/revd", 1),
            };
            assert_eq!(&case.content(&sim, &format!("{new_dir}/{name}")), path, "{case:#?}");
        }
        let files = all_files(&sim);
        assert!(!etcd_starts(&files) && !earlier_release_starts(&files), "{files:#?}");
        assert!(!files.contains_key("/d/tree") && !files.contains_key("/d/proxy"), "{files:#?}");
    }
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn an_upgrade_survives_a_power_cut_at_every_step() {
    for case in flat_cases() {
        let check = |files: &Files| {
            let is_unchanged = contains(files, &case.files);
            is_unchanged || (!etcd_starts(files) && !earlier_release_starts(files))
        };
        interrupt_everywhere(&case, |sim| case.start(sim).is_ok(), check);
    }
}

fn etcd_cases() -> [Case; 5] {
    [None, Some("/fast"), Some("/d/wal"), Some("/d/log"), Some("/d/member/wal")]
        .map(|wal_dir| Case::empty(wal_dir).with_etcd())
}

#[test]
fn an_import_survives_a_power_cut_at_every_step() {
    for case in etcd_cases() {
        let check = |files: &Files| {
            let is_unchanged = contains(files, &case.files);
            is_unchanged || (!etcd_starts(files) && !earlier_release_starts(files))
        };
        interrupt_everywhere(&case, |sim| case.start(sim).is_ok(), check);
    }
}

#[test]
fn a_revert_survives_a_power_cut_at_every_step_and_allows_another_import() {
    for etcd in etcd_cases() {
        let case = etcd.started();
        let check = |files: &Files| contains(files, &etcd.files) || !etcd_starts(files);
        interrupt_everywhere(&case, |sim| case.revert(sim).is_ok(), check);

        let sim = case.create();
        for kept in ["/d/member/revd-before-revert", "/d/member/revd-before-revert.1"] {
            assert_eq!(case.revert(&sim).unwrap(), Some(kept.into()));
            let files = all_files(&sim);
            assert!(contains(&files, &etcd.files) && etcd_starts(&files), "{files:#?}");
            assert_eq!(files[&format!("{kept}/wal/1.wal")], "wal/1.wal");
            assert_eq!(case.revert(&sim).unwrap(), None);
            case.start(&sim).unwrap();
        }
    }
}

#[test]
fn setting_a_member_aside_survives_a_power_cut_at_every_step() {
    for wal_dir in [None, Some("/fast")] {
        for flat in [Case::flat(wal_dir), Case::imported(wal_dir)] {
            let aside = "/d/member/revd.removed";
            let case = flat.started().with(aside, &["earlier", "tree", "vote"]);
            let case = case.with("/d/member/revd.removed/wal", &["7.wal", "8.wal", "7.spare"]);
            let redundant = case.clone().with(aside, &["redundant"]);
            for (case, is_kept) in [(case, true), (redundant, false)] {
                let has = |files: &Files, content: &str| files.values().any(|it| it == content);
                let check = |files: &Files| {
                    let mut own = flat.files.iter().filter(|(path, text)| path == text);
                    own.all(|(path, _)| path == "/d/lock" || has(files, path))
                        && (!is_kept || has(files, "/d/member/revd.removed/earlier"))
                };
                interrupt_everywhere(&case, |sim| case.start_over(sim).is_ok(), check);

                let sim = case.create();
                case.start_over(&sim).unwrap();
                let files = all_files(&sim);
                assert_eq!(files["/d/member/revd.removed/tree"], "/d/tree");
                assert_eq!(files.contains_key("/d/member/revd.removed.1/earlier"), is_kept);
                assert!(!files.keys().any(|path| path.starts_with("/fast/wal/")), "{files:#?}");
            }
        }
    }
}

#[test]
fn a_revert_needs_etcds_files_and_its_wal_dir() {
    let plain = Case::flat(None).started();
    assert!(matches!(plain.revert(&plain.create()), Err(DirectoryError::NoEtcdFiles(_))));
    let forgetful = Case { wal_dir: None, ..Case::imported(Some("/fast")).started() };
    let sim = forgetful.create();
    assert!(matches!(forgetful.revert(&sim), Err(DirectoryError::NoEtcdWal(_))));
    assert_eq!(all_files(&sim), forgetful.files);
}

#[test]
fn with_a_full_disk_a_flat_member_starts_in_place_or_completes_its_upgrade() {
    let case = Case::imported(None);
    let mut dirs = Vec::new();
    for free_blocks in 0..4 {
        let sim = case.create();
        sim.set_capacity(sim.allocated() + free_blocks * revd_disk::BLOCK as u64);
        let dir = case.start(&sim).unwrap();
        assert_eq!(read(&sim, &dir.join("tree")).unwrap(), "/d/tree");
        assert!(!etcd_starts(&all_files(&sim)));
        // The member votes, wherever its files are.
        sim.heal();
        revd_disk::replace_file(&sim, &dir.join(VOTE), b"later").unwrap();
        assert_eq!(read(&sim, &case.start(&sim).unwrap().join(VOTE)).unwrap(), "later");
        dirs.push(dir.display().to_string());
    }
    dirs.dedup();
    assert_eq!(dirs, ["/d", "/d/member/revd"]);

    let sim = case.create();
    sim.inject(Fault::new(Operation::CreateDir, Effect::Full).on("member"));
    assert_eq!(case.start(&sim).unwrap(), Path::new("/d"));
}

#[test]
fn a_second_import_keeps_the_files_of_the_first() {
    for wal_dir in [None, Some("/fast")] {
        let mut case = Case::empty(wal_dir).with_etcd().started();
        let is_removed = |path: &str| {
            path.starts_with("/d/member/revd/")
                || path == "/d/member/snap"
                || path.ends_with("/1.wal")
        };
        case.files.retain(|path, _| !is_removed(path));
        case.files.values_mut().filter(|text| text.starts_with('/')).for_each(|t| t.push('1'));
        let first = case.files.clone();
        let case = case.with_etcd();
        let files = case.started().files;
        assert_eq!(files["/d/member/etcd-before-revd/snap/db"], "/d/member/snap/db");
        assert_eq!(files["/d/member/etcd-before-revd.1/snap/db"], "/d/member/snap/db1");
        assert!(first.values().all(|text| files.values().any(|kept| kept == text)), "{files:#?}");
        interrupt_everywhere(&case, |sim| case.start(sim).is_ok(), |_| true);
    }
}

#[test]
fn a_partly_replaced_or_removed_member_is_an_error_that_changes_nothing() {
    let converted = Case::imported(None).started();
    let without = |prefix: &str| {
        let mut case = converted.clone();
        case.files.retain(|path, _| !path.starts_with(prefix));
        case
    };
    for (case, words) in [
        (without("/d/member/snap"), "still has the member's data"),
        (without("/d/member/snap").with_etcd(), "has both revd's state and etcd's files"),
        (converted.clone().with("/d/member/wal", &ETCD_SEGMENTS), "has both revd's state"),
        (without("/d/member/revd/"), "revd revert-to-etcd"),
        (converted.clone().with("/d", &["vote", "tree"]), "found two revd members"),
        (Case::flat(None).with_etcd(), "an unrelated etcd `member` directory"),
        (Case::empty(None).with("/d/member/revd.import", &["tree"]), "Run `revd restore` again"),
        (without("/d/member/revd/").with("/d/member/revd.revert", &["vote"]), "run it again"),
    ] {
        let sim = case.create();
        let error = case.start(&sim).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert!(contains(&all_files(&sim), &case.files), "{error}");
    }
}

#[test]
fn two_data_directories_cannot_share_a_member() {
    let mut case = Case::flat(None).started();
    case.files.insert("/other/member".to_owned(), format!("{LINK}/d/member"));
    let disk = case.disk(&case.create());
    let _first = DataDir::lock(&disk, Path::new("/d"), None).unwrap();
    let second = DataDir::lock(&disk, Path::new("/other"), None);
    assert!(matches!(second, Err(DirectoryError::InUse(_))), "{second:?}");
}
