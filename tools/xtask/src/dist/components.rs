//! Lists the third-party code in the binaries, as a CycloneDX SBOM and as licence notices.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use cargo_metadata::{MetadataCommand, Package};
use serde_json::{Value, json};

use super::compile::rustc_property;
use super::{Architecture, Result, VERSION, about, output};

/// How the names of licence files start, in upper case.
const LICENCE_FILES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// Where Debian keeps the licence of the C library.
const LGPL: &str = "/usr/share/common-licenses/LGPL-2.1";

/// What is linked into `revd` and `revctl` for one architecture.
pub(super) struct Components {
    /// The crates by package URL, each with those on which it depends.
    crates: BTreeMap<String, (Package, BTreeSet<String>)>,
    /// The checksums of `Cargo.lock`, by package URL.
    checksums: BTreeMap<String, String>,
    /// The name, version and licence of each library that comes with the compilers.
    runtime: [(&'static str, String, &'static str); 3],
    scripts: Vec<Script>,
}

/// A JavaScript library that the console embeds.
struct Script {
    name: String,
    version: String,
    licence: String,
    licence_text: String,
}

impl Script {
    fn find_all(root: &Path) -> Result<Vec<Self>> {
        let lock: Value =
            fs::read_to_string(root.join("node/crates/console/package-lock.json"))?.parse()?;
        let mut scripts = Vec::new();
        for entry in fs::read_dir(root.join("node/crates/console/assets"))? {
            let (file, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
            let file = file.to_string_lossy();
            let Some(name) = file.strip_suffix(".LICENSE.txt") else { continue };
            let field = |field: &str| {
                let value = lock["packages"][format!("node_modules/{name}")][field].as_str();
                let missing =
                    || format!("node/crates/console/package-lock.json has no {field} for {name}");
                value.map(str::to_owned).ok_or_else(missing)
            };
            scripts.push(Self {
                name: name.to_owned(),
                version: field("version")?,
                licence: field("license")?,
                licence_text: fs::read_to_string(path)?,
            });
        }
        scripts.sort_by_key(Self::url);
        Ok(scripts)
    }

    fn url(&self) -> String {
        format!("pkg:npm/{}@{}", self.name, self.version)
    }
}

fn package_url(name: &str, version: impl std::fmt::Display) -> String {
    format!("pkg:cargo/{name}@{version}").replace('+', "%2B")
}

impl Components {
    pub(super) fn find(root: &Path, architecture: Architecture) -> Result<Self> {
        let triple = architecture.triple();
        let options = ["--locked", "--filter-platform", &triple].map(String::from);
        let metadata = MetadataCommand::new().current_dir(root).other_options(options).exec()?;
        let mut packages: BTreeMap<String, Package> =
            metadata.packages.into_iter().map(|p| (package_url(&p.name, &p.version), p)).collect();
        // The graph of `cargo metadata` also has the features that only tests and tools enable.
        let mut tree = Command::new("cargo");
        tree.args(["tree", "--locked", "--package=revd", "--edges=normal,no-proc-macro"]);
        let tree = output(tree.args(["--prefix=depth", "--target", &triple]).current_dir(root))?;
        let mut crates = BTreeMap::new();
        for (url, dependencies) in graph(&tree)? {
            let package = packages.remove(&url).ok_or_else(|| format!("no metadata for {url}"))?;
            crates.insert(url, (package, dependencies));
        }
        let gcc =
            |arguments: &[&str]| output(Command::new(architecture.tool("gcc")).args(arguments));
        let macros = gcc(&["-dM", "-E", "-include", "features.h", "-x", "c", "/dev/null"])?;
        let glibc = ["#define __GLIBC__ ", "#define __GLIBC_MINOR__ "].map(|start| {
            macros.lines().find_map(|line| line.strip_prefix(start)).ok_or("GCC does not use glibc")
        });
        let runtime = [
            ("glibc", format!("{}.{}", glibc[0]?, glibc[1]?), "LGPL-2.1-or-later"),
            ("libgcc", gcc(&["-dumpfullversion"])?, "GPL-3.0-or-later WITH GCC-exception-3.1"),
            ("rust-std", rustc_property(root, "release")?, "MIT OR Apache-2.0"),
        ];
        let checksums = checksums(&fs::read_to_string(root.join("Cargo.lock"))?);
        Ok(Self { crates, checksums, runtime, scripts: Script::find_all(root)? })
    }

    /// It has no time stamp and no serial number, which would differ between builds.
    pub(super) fn sbom(&self) -> Value {
        let own = package_url("revd", VERSION);
        let component = |url: &str, name: &str, version: &str, licence: &str| {
            let mut component = json!({
                "type": if url == own { "application" } else { "library" },
                "bom-ref": url, "name": name, "version": version, "purl": url,
                "licenses": [{ "expression": licence }],
            });
            if let Some(checksum) = self.checksums.get(url) {
                component["hashes"] = json!([{ "alg": "SHA-256", "content": checksum }]);
            }
            component
        };
        let runtime_url = |name, version| format!("pkg:generic/{name}@{version}");
        let (mut components, mut dependencies) = (Vec::new(), Vec::new());
        for (url, (package, used)) in &self.crates {
            let mut used = Vec::from_iter(used.iter().cloned());
            if *url == own {
                used.extend(self.scripts.iter().map(Script::url));
                used.extend(
                    self.runtime.iter().map(|(name, version, _)| runtime_url(name, version)),
                );
            } else {
                let version = package.version.to_string();
                components.push(component(url, &package.name, &version, &licence(package)));
            }
            dependencies.push(json!({ "ref": url, "dependsOn": used }));
        }
        for (name, version, licence) in &self.runtime {
            components.push(component(&runtime_url(name, version), name, version, licence));
        }
        for one in &self.scripts {
            components.push(component(&one.url(), &one.name, &one.version, &one.licence));
        }
        json!({
            "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
            "metadata": { "component": component(&own, "revd", VERSION, "MIT") },
            "components": components,
            "dependencies": dependencies,
        })
    }

    /// The list of components, then each distinct licence text with the crates that have it.
    pub(super) fn notices(&self, root: &Path) -> Result<String> {
        let mut notices = fs::read_to_string(root.join("deploy/notices-preface.txt"))? + "\n";
        for (name, version, licence) in &self.runtime {
            notices += &format!("{name} {version}: {licence}\n");
        }
        let lgpl = fs::read_to_string(LGPL).map_err(about(LGPL.as_ref()))?;
        let mut texts = BTreeMap::from([(lgpl, vec!["glibc"])]);
        for Script { name, version, licence, licence_text } in &self.scripts {
            notices += &format!("{name} {version}: {licence}\n");
            texts.entry(licence_text.clone()).or_default().push(name);
        }
        for (package, _) in self.crates.values().filter(|(package, _)| package.source.is_some()) {
            notices += &format!("{} {}: {}\n", package.name, package.version, licence(package));
            let found = licence_texts(package)?;
            if found.is_empty() {
                let authors = package.authors.join(", ");
                let home = package.repository.as_deref().unwrap_or_default();
                notices += &format!("    The crate has no licence file. {authors} {home}\n");
            }
            found.into_iter().for_each(|text| texts.entry(text).or_default().push(&package.name));
        }
        for (text, names) in texts {
            let rule = "=".repeat(80);
            notices += &format!("\n{rule}\n{}\n{rule}\n\n{}\n", names.join("\n"), text.trim_end());
        }
        Ok(notices)
    }
}

/// An SPDX expression. Old crates separate alternatives with a slash.
fn licence(package: &Package) -> String {
    let text = package.license.as_deref().unwrap_or("NOASSERTION");
    text.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ")
}

fn licence_texts(package: &Package) -> Result<BTreeSet<String>> {
    let directory = package.manifest_path.parent().ok_or("a manifest has no directory")?;
    let mut texts = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        let name = name.to_string_lossy().to_uppercase();
        if path.is_file() && LICENCE_FILES.iter().any(|start| name.starts_with(start)) {
            texts.insert(String::from_utf8_lossy(&fs::read(path)?).replace("\r\n", "\n"));
        }
    }
    Ok(texts)
}

/// Parses lines such as `2bytes v1.0.0 (*)`, which start with the depth in the tree.
fn graph(tree: &str) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let (mut graph, mut path) = (BTreeMap::<String, BTreeSet<String>>::new(), Vec::new());
    for line in tree.lines() {
        let parse = || {
            let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit())?);
            let (name, rest) = rest.split_once(" v")?;
            Some((depth.parse().ok()?, package_url(name, rest.split(' ').next()?)))
        };
        let (depth, url) = parse().ok_or_else(|| format!("cannot parse `cargo tree`: {line}"))?;
        path.truncate(depth);
        if let Some(parent) = path.last().cloned() {
            graph.entry(parent).or_default().insert(url.clone());
        }
        graph.entry(url.clone()).or_default();
        path.push(url);
    }
    Ok(graph)
}

fn checksums(lock_file: &str) -> BTreeMap<String, String> {
    let entry = |package: &str| {
        let field = |name: &str| {
            let value =
                package.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
            value.map(|value| value.trim_matches('"').to_owned())
        };
        Some((package_url(&field("name")?, field("version")?), field("checksum")?))
    };
    lock_file.split("[[package]]").filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_libraries_of_the_console_are_found_with_their_licences() {
        let scripts = Script::find_all(crate::root()).unwrap();
        let found = Vec::from_iter(scripts.iter().map(|one| (&*one.name, &*one.licence)));
        assert_eq!(found, [("diff", "BSD-3-Clause"), ("preact", "MIT"), ("uplot", "MIT")]);
    }

    #[test]
    fn a_crate_that_appears_twice_keeps_its_dependencies() {
        let tree = "0a v1.0.0 (/a)\n1h2 v0.4.1\n2c v2.0.0+x\n1d v1.0.0\n2h2 v0.4.1 (*)";
        let edges = graph(tree).unwrap().into_iter().map(|(url, used)| {
            format!("{url}: {}", Vec::from_iter(used).join(" ")).replace("pkg:cargo/", "")
        });
        assert_eq!(
            edges.collect::<Vec<_>>(),
            [
                "a@1.0.0: d@1.0.0 h2@0.4.1",
                "c@2.0.0%2Bx: ",
                "d@1.0.0: h2@0.4.1",
                "h2@0.4.1: c@2.0.0%2Bx"
            ]
        );
    }
}
