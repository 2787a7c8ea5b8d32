//! Loads the crates, manifests and sources that the rules check.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cargo_metadata::{DependencyKind, MetadataCommand, Package, TargetKind};

use super::Finding;
use super::source::Source;

/// What the rules check: the crates with their manifests and sources.
#[derive(Default)]
pub(crate) struct Workspace {
    pub(crate) root: PathBuf,
    /// The content of the Cargo.toml at the root.
    pub(crate) manifest: String,
    pub(crate) crates: Vec<Crate>,
    /// The path and the content of each .proto file.
    pub(crate) protos: Vec<(PathBuf, String)>,
    /// Findings about sources that cannot be parsed.
    pub(crate) unreadable: Vec<Finding>,
}

/// One crate of the workspace.
#[derive(Default)]
pub(crate) struct Crate {
    /// The crate's directory: disk, node/crates/server, …
    pub(crate) crate_dir: String,
    /// The name of the crate's package: revd-disk, revd-wal, …
    pub(crate) package: String,
    pub(crate) has_library: bool,
    pub(crate) is_published: bool,
    /// The content of the crate's Cargo.toml.
    pub(crate) manifest: String,
    /// The packages of this workspace that the crate depends on, except for its tests.
    pub(crate) uses: Vec<String>,
    pub(crate) sources: Vec<Source>,
}

impl Workspace {
    /// Reads the workspace at `root`.
    ///
    /// # Errors
    ///
    /// cargo does not understand a manifest, or a file cannot be read.
    pub(crate) fn load(root: &Path) -> Result<Self, Box<dyn Error>> {
        let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
        let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
        let mut workspace = Self { root: root.to_owned(), manifest, ..Self::default() };
        for package in &metadata.packages {
            workspace.add(package)?;
        }
        Ok(workspace)
    }

    fn add(&mut self, package: &Package) -> Result<(), Box<dyn Error>> {
        let manifest_path = package.manifest_path.as_std_path();
        let directory = manifest_path.parent().ok_or("a manifest without a directory")?;
        let crate_dir = directory.strip_prefix(&self.root)?.display().to_string();
        let mut sources = Vec::new();
        for path in files_below(directory)? {
            let relative = path.strip_prefix(&self.root)?;
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("rs") => match Source::parse(&crate_dir, relative, fs::read_to_string(&path)?)
                {
                    Ok(source) => sources.push(source),
                    Err(finding) => self.unreadable.push(finding),
                },
                Some("proto") => {
                    self.protos.push((relative.to_owned(), fs::read_to_string(&path)?));
                }
                _ => {}
            }
        }
        Source::mark_test_files(&mut sources);
        self.crates.push(Crate {
            package: package.name.to_string(),
            has_library: package.targets.iter().any(|t| t.kind.contains(&TargetKind::Lib)),
            is_published: package.publish.as_ref().is_none_or(|registries| !registries.is_empty()),
            manifest: fs::read_to_string(manifest_path)?,
            uses: own_dependencies(package),
            crate_dir,
            sources,
        });
        Ok(())
    }

    /// All Rust sources of all crates.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &Source> {
        self.crates.iter().flat_map(|member| &member.sources)
    }

    /// The short name of a package, if it is in this workspace.
    pub(crate) fn name_of(&self, package: &str) -> Option<&str> {
        let found = self.crates.iter().find(|member| member.package == package);
        found.map(|member| short_name(&member.crate_dir))
    }
}

/// The name by which the rules know the crate in `crate_dir`.
pub(super) fn short_name(crate_dir: &str) -> &str {
    crate_dir.strip_prefix("node/crates/").unwrap_or(crate_dir)
}

impl Crate {
    /// A finding in the manifest, at the first line that begins with `start`.
    pub(crate) fn finding_in_manifest(&self, start: &str, advice: String) -> Finding {
        let line = self.manifest.lines().position(|line| line.starts_with(start));
        let path = Path::new(&self.crate_dir).join("Cargo.toml");
        Finding { path, line: line.map_or(1, |line| line + 1), advice }
    }
}

fn own_dependencies(package: &Package) -> Vec<String> {
    let dependencies = package.dependencies.iter();
    dependencies
        .filter(|dependency| dependency.path.is_some())
        .filter(|dependency| dependency.kind != DependencyKind::Development)
        .map(|dependency| dependency.name.clone())
        .collect()
}

/// All files below a directory, sorted. Build results, third-party code, hidden files and nested
/// packages are left out.
pub(super) fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries: Vec<PathBuf> =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    entries.sort();
    let mut files = Vec::new();
    for path in entries {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_foreign = ["target", "node_modules"].contains(&name);
        if name.starts_with('.') || is_foreign || path.join("Cargo.toml").exists() {
            continue;
        }
        if path.is_dir() {
            files.extend(files_below(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}
