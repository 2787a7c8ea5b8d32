//! Tests of file locks, marks (advisory locks on single offsets) and SIGBUS reports across two
//! processes. Each test starts the test binary again, to run only that test in a child process.

#![cfg(not(miri))]
#![expect(unsafe_code, reason = "reads mappings and sends signals")]
#![expect(clippy::unwrap_used, reason = "a test may fail by panicking")]

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use revd_disk::{Access, Buffer, Disk, Mapping, Open, Real, report_bus_errors};
use rustix::process::{Resource, Rlimit, setrlimit};

/// The second process finds the path of the file in this variable. The first process has no such
/// variable.
const FILE: &str = "REVD_DISK_TEST_FILE";

/// Starts this test in a second process.
fn second(test: &str, file: &Path) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture", "--test-threads=1"])
        .env(FILE, file)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Waits until the second process prints `word`.
fn hear(lines: &mut impl BufRead, word: &str) {
    let mut line = String::new();
    while !line.contains(word) {
        line.clear();
        assert_ne!(lines.read_line(&mut line).unwrap(), 0, "the process never printed {word}");
    }
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: marks")]
fn a_mark_is_seen_by_another_process_until_its_holder_ends() {
    if let Some(path) = std::env::var_os(FILE) {
        let reader = Real::new().open(path.as_ref(), Open::read()).unwrap();
        assert!(reader.is_marked(0..10).unwrap(), "the mark of the first process");
        reader.mark(1 << 50).unwrap();
        println!("marked");
        // Waits to be killed: the mark must go although the process cannot clean up.
        std::io::stdin().read_line(&mut String::new()).unwrap();
        return;
    }
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("file");
    let writer = Real::new().open(&path, Open::new_file(Access::Direct)).unwrap();
    writer.mark(9).unwrap();
    let mut child = second("a_mark_is_seen_by_another_process_until_its_holder_ends", &path);
    hear(&mut BufReader::new(child.stdout.take().unwrap()), "marked");
    assert!(writer.is_marked(0..u64::MAX).unwrap());
    assert!(writer.is_marked(1 << 50..(1 << 50) + 1).unwrap());
    assert!(!writer.is_marked(0..1 << 50).unwrap());
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(!writer.is_marked(0..u64::MAX).unwrap());
}

#[test]
fn a_lock_excludes_another_process_until_its_holder_ends() {
    if let Some(path) = std::env::var_os(FILE) {
        let _lock = Real::new().lock(path.as_ref()).unwrap();
        println!("locked");
        std::io::stdout().flush().unwrap();
        std::io::stdin().read_line(&mut String::new()).unwrap();
        return;
    }
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("lock");
    let mut child = second("a_lock_excludes_another_process_until_its_holder_ends", &path);
    hear(&mut BufReader::new(child.stdout.take().unwrap()), "locked");
    let error = Real::new().lock(&path).unwrap_err();
    assert!(error.is_locked());
    let is_linux = cfg!(all(target_os = "linux", not(revd_portable)));
    assert_eq!(error.holder(), is_linux.then(|| child.id()), "{error}");
    child.kill().unwrap();
    child.wait().unwrap();
    drop(Real::new().lock(&path).unwrap());
}

#[test]
fn an_absolute_path_outlives_a_change_of_directory() {
    let test = "an_absolute_path_outlives_a_change_of_directory";
    if let Some(dir) = std::env::var_os(FILE) {
        std::env::set_current_dir(&dir).unwrap();
        let disk = Real::new();
        let (name, nothing) = (Path::new("name"), Path::new(""));
        let (path, folder) = (disk.absolute(name).unwrap(), disk.absolute(nothing).unwrap());
        disk.create_dir(Path::new("elsewhere")).unwrap();
        drop(disk.open(name, Open::new_file(Access::Buffered)).unwrap());
        // An empty path means the current directory: it is the parent of a plain file name.
        disk.sync_dir(nothing).unwrap();
        assert_eq!(disk.list(nothing).unwrap(), ["elsewhere", "name"]);
        std::env::set_current_dir("elsewhere").unwrap();
        assert!(disk.exists(&path).unwrap() && !disk.exists(name).unwrap());
        assert_eq!(disk.list(&folder).unwrap(), ["elsewhere", "name"]);
        return;
    }
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let output = second(test, dir.path()).wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// The path of the file, if this is the second process of a test. Then the process will leave no
/// core file when it dies.
fn is_second() -> Option<PathBuf> {
    let path = std::env::var_os(FILE)?;
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).unwrap();
    Some(path.into())
}

/// Runs the second process to its end. Returns its output and the path of the file.
fn end_of_second(test: &str) -> (Output, PathBuf) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("data\nfile");
    (second(test, &path).wait_with_output().unwrap(), path)
}

/// A multiple of every page size. Only a whole page beyond the end of a file is a bus error.
const PAGE: usize = 64 << 10;

/// Maps four pages of a file, and truncates the file to one page.
fn cut_below_its_mapping(path: &Path) -> Mapping {
    let file = Real::new().open(path, Open::new_file(Access::Buffered)).unwrap();
    file.write_at(&Buffer::zeroed(4 * PAGE), 0).unwrap();
    let mapping = file.map(4 * PAGE as u64).unwrap();
    let other = Real::new().open(path, Open::existing(Access::Buffered)).unwrap();
    other.truncate(PAGE as u64).unwrap();
    mapping
}

/// Reads a byte through the mapping. If the file has no such byte, this process dies.
fn read(mapping: &Mapping, offset: u64) {
    // SAFETY: none. The test is about a caller that breaks the contract.
    let slice = unsafe { mapping.slice(offset, 1) };
    println!("read {}", std::hint::black_box(slice)[0]);
}

#[test]
fn a_page_that_cannot_be_read_is_named_before_the_process_dies() {
    if let Some(path) = is_second() {
        report_bus_errors();
        report_bus_errors();
        let mapping = cut_below_its_mapping(&path);
        read(&mapping, 17);
        return read(&mapping, 2 * PAGE as u64 + 17);
    }
    let (output, path) =
        end_of_second("a_page_that_cannot_be_read_is_named_before_the_process_dies");
    assert_eq!(output.status.signal(), Some(libc::SIGBUS), "{output:?}");
    let line = format!("cannot read {} at offset 131089 through its mapping", path.display());
    let line = line.replace('\n', "?");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(said.lines().filter(|other| other.starts_with(&line)).count(), 1, "{said}");
    let heard = String::from_utf8_lossy(&output.stdout);
    assert!(heard.contains("read 0") && !heard.contains("read 0\nread"), "{heard}");
}

#[test]
fn a_bus_error_outside_mappings_names_no_file() {
    if let Some(path) = is_second() {
        report_bus_errors();
        drop(cut_below_its_mapping(&path));
        let file = std::fs::File::open(&path).unwrap();
        let map = memmap2::MmapOptions::new().len(4 * PAGE).map_raw_read_only(&file).unwrap();
        // SAFETY: none, as above.
        let byte = unsafe { map.as_ptr().add(2 * PAGE).read_volatile() };
        println!("read {byte}");
        return;
    }
    let (output, _) = end_of_second("a_bus_error_outside_mappings_names_no_file");
    assert_eq!(output.status.signal(), Some(libc::SIGBUS), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("cannot read"), "{output:?}");
}

#[test]
fn a_bus_signal_from_a_process_still_kills() {
    if is_second().is_some() {
        // SAFETY: all calls are safe on this thread. The default action replaces the standard
        // library's handler, which would let the first signal from a process pass.
        unsafe {
            libc::signal(libc::SIGBUS, libc::SIG_DFL);
            report_bus_errors();
            libc::raise(libc::SIGBUS);
        }
        println!("read on");
        return;
    }
    let (output, _) = end_of_second("a_bus_signal_from_a_process_still_kills");
    assert_eq!(output.status.signal(), Some(libc::SIGBUS), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("cannot read"), "{output:?}");
}

/// The exit status of a process that one of the handlers below has ended.
const HANDLED: i32 = 42;

extern "C" fn end(_signal: libc::c_int) {
    // SAFETY: ends the process, as a signal handler may.
    unsafe { libc::_exit(HANDLED) }
}

extern "C" fn end_with_information(
    signal: libc::c_int,
    info: *mut libc::siginfo_t,
    _context: *mut libc::c_void,
) {
    // SAFETY: the kernel passes a valid `siginfo_t`, and `_exit` ends the process.
    unsafe { libc::_exit(HANDLED + i32::from((*info).si_signo == signal)) }
}

#[test]
fn an_earlier_handler_gets_all_other_bus_signals() {
    const TEST: &str = "an_earlier_handler_gets_all_other_bus_signals";
    let informed = "REVD_DISK_TEST_INFORMED";
    if is_second().is_some() {
        // SAFETY: all zeros are a valid `sigaction`, and each handler has the signature for its
        // flags.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = end as *const () as libc::sighandler_t;
            if std::env::var_os(informed).is_some() {
                action.sa_sigaction = end_with_information as *const () as libc::sighandler_t;
                action.sa_flags = libc::SA_SIGINFO;
            }
            libc::sigaction(libc::SIGBUS, &raw const action, std::ptr::null_mut());
            report_bus_errors();
            libc::raise(libc::SIGBUS);
        }
        return;
    }
    let (output, _) = end_of_second(TEST);
    assert_eq!(output.status.code(), Some(HANDLED), "{output:?}");
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", TEST])
        .envs([(FILE, "none"), (informed, "yes")])
        .stdout(Stdio::null())
        .status();
    assert_eq!(status.unwrap().code(), Some(HANDLED + 1));
}

#[test]
fn a_dropped_lock_is_free_while_another_thread_starts_processes() {
    let dir = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("--list");
        let starter = scope.spawn(move || (0..50).for_each(|_| drop(command.output().unwrap())));
        while !starter.is_finished() {
            drop(Real::new().lock(dir.path()).unwrap());
        }
    });
}
