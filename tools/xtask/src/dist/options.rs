//! The command line of `cargo xtask dist`.

use std::env::consts::ARCH;
use std::path::PathBuf;

pub(crate) const USAGE: &str = "\
options of dist:

  --out <dir>       where to put the files; it must be empty or not exist
  --arch <list>     amd64, arm64, or host; by default amd64,arm64
  --only <list>     of the formats tarball, debian, rpm, image and chart; by default all
  --pgo <program>   optimize this machine's binaries with a profile of load tests; <program> is
                    llvm-profdata. Compiles twice, and is not reproducible
  --binaries <dir>  package this machine's revd and revctl from <dir> instead of building them,
                    with little compression; for tests";

/// A CPU architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Architecture {
    /// The name in Debian and in container images.
    pub(super) name: &'static str,
    /// The name in Rust, GCC and RPM.
    pub(super) machine: &'static str,
}

const ARCHITECTURES: [Architecture; 2] = [
    Architecture { name: "amd64", machine: "x86_64" },
    Architecture { name: "arm64", machine: "aarch64" },
];

impl Architecture {
    pub(super) fn host() -> Result<Self, String> {
        let host = ARCHITECTURES.into_iter().find(|architecture| architecture.machine == ARCH);
        host.ok_or_else(|| format!("dist needs an amd64 or arm64 machine, but this is {ARCH}"))
    }

    pub(super) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine)
    }

    /// The name of a program of GCC or binutils for this architecture.
    pub(super) fn tool(self, program: &str) -> String {
        format!("{}-linux-gnu-{program}", self.machine)
    }
}

/// A kind of file, which the script `deploy/NAME/build` makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Format {
    pub(super) name: &'static str,
    /// A program or file that the script needs, and the Debian package that has it.
    pub(super) needs: (&'static str, &'static str),
}

const FORMATS: [Format; 5] = [
    Format { name: "tarball", needs: ("tar", "tar") },
    Format { name: "debian", needs: ("dpkg-deb", "dpkg") },
    Format { name: "rpm", needs: ("rpmbuild", "rpm") },
    Format { name: "image", needs: ("/usr/share/ca-certificates/mozilla", "ca-certificates") },
    Format { name: "chart", needs: ("tar", "tar") },
];

#[derive(Debug)]
pub(super) struct Options {
    pub(super) out: PathBuf,
    pub(super) architectures: Vec<Architecture>,
    pub(super) formats: Vec<Format>,
    pub(super) binaries: Option<PathBuf>,
    /// `llvm-profdata`.
    pub(super) pgo: Option<PathBuf>,
}

impl Options {
    pub(super) fn parse(arguments: &[&str]) -> Result<Self, String> {
        let [mut out, mut architectures, mut formats, mut binaries, mut pgo] = [None; 5];
        let mut words = arguments.iter().copied();
        while let Some(word) = words.next() {
            let (option, value) = word.split_once('=').map_or((word, None), |(o, v)| (o, Some(v)));
            let slot = match option {
                "--out" => &mut out,
                "--arch" => &mut architectures,
                "--only" => &mut formats,
                "--binaries" => &mut binaries,
                "--pgo" => &mut pgo,
                _ => return Err(format!("dist has no option {option}\n\n{USAGE}")),
            };
            let value = value.or_else(|| words.next()).filter(|value| !value.is_empty());
            *slot = Some(value.ok_or_else(|| format!("{option} needs a value\n\n{USAGE}"))?);
        }
        let host = Architecture::host()?;
        let architectures = architectures.or(binaries.map(|_| "host"));
        let architectures = architectures.map(|list| list.replace("host", host.name));
        let architectures = select(&ARCHITECTURES, |a| a.name, "--arch", architectures.as_deref())?;
        if binaries.is_some() && architectures != [host] {
            return Err(format!(
                "--binaries works only for this machine, with --arch {}",
                host.name
            ));
        }
        if pgo.is_some() && (binaries.is_some() || !architectures.contains(&host)) {
            return Err(format!("--pgo needs a build for {}, without --binaries", host.name));
        }
        Ok(Self {
            out: out.ok_or_else(|| format!("dist needs --out\n\n{USAGE}"))?.into(),
            architectures,
            formats: select(&FORMATS, |format| format.name, "--only", formats)?,
            binaries: binaries.map(PathBuf::from),
            pgo: pgo.map(PathBuf::from),
        })
    }
}

/// The items that a comma-separated list names, or all of them.
fn select<T: Copy>(
    all: &[T],
    name: fn(&T) -> &'static str,
    option: &str,
    list: Option<&str>,
) -> Result<Vec<T>, String> {
    let known: Vec<&str> = all.iter().map(name).collect();
    let wanted: Vec<&str> = list.map_or(known.clone(), |list| list.split(',').collect());
    if let Some(unknown) = wanted.iter().find(|wanted| !known.contains(wanted)) {
        return Err(format!("{option} {unknown}: expected one of {}", known.join(", ")));
    }
    Ok(all.iter().filter(|item| wanted.contains(&name(item))).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        Options::parse(&line.split_whitespace().collect::<Vec<_>>())
    }

    #[test]
    fn everything_is_built_unless_options_select_a_part() {
        let all = parse("--out d").unwrap();
        assert_eq!((all.architectures, all.formats), (ARCHITECTURES.into(), FORMATS.into()));
        let part = parse("--only=rpm,tarball,rpm --out=d --binaries b").unwrap();
        assert_eq!(part.architectures, [Architecture::host().unwrap()]);
        assert_eq!(part.formats, [FORMATS[0], FORMATS[2]]);
    }

    #[test]
    fn a_mistake_is_explained() {
        for (line, expected) in [
            ("", "needs --out"),
            ("--out", "--out needs a value"),
            ("d", "has no option d"),
            ("--out d --arch x86_64", "--arch x86_64: expected one of amd64, arm64"),
            ("--out d --only deb", "--only deb: expected one of tarball, debian"),
            ("--out d --binaries b --arch amd64,arm64", "only for this machine"),
            ("--out d --binaries b --pgo p", "without --binaries"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
