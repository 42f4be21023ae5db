//! Packs the programs of one architecture as an archive, a `.deb` and an `.rpm`.
//!
//! The units and scripts of the packages are in `packaging/`. All files get the time of the commit
//! and belong to root, so the same programs always give the same checksums.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::bom;
use super::help::Help;
use super::programs::{self, Programs};
use super::toolchain::{Architecture, GLIBC};
use crate::{Result, paths, steps};

/// The programs that pack, with the Debian packages that have them.
const PACKERS: [(&str, &str); 4] =
    [("tar", "tar"), ("sha256sum", "coreutils"), ("dpkg-deb", "dpkg"), ("rpmbuild", "rpm")];

const MANUAL: [&str; 2] = ["docs/machines/standalone.md", "docs/machines/backup.md"];

const BACKUP_UNITS: [&str; 2] =
    ["backup/quorate-backup.service", "backup/quorate-backup-now.service"];

const BACKUP_SETTINGS: &str = "backup/backup.conf";

/// What the files of one architecture have in common.
pub(super) struct Packer<'a> {
    pub(super) programs: &'a Programs,
    pub(super) help: &'a Help,
    pub(super) architecture: Architecture,
    pub(super) version: &'a str,
    pub(super) etcd_version: &'a str,
    /// The time of all files, in seconds since 1970.
    pub(super) time_s: &'a str,
    /// The directory for the results.
    pub(super) output: &'a Path,
}

/// A directory with the files to pack.
struct Tree(PathBuf);

/// Returns an error if a program that packs is missing, so that no build is in vain.
pub(super) fn check_packers() -> Result<()> {
    for (program, package) in PACKERS {
        steps::output(Command::new(program).arg("--version"))
            .map_err(|error| format!("{error}; install it: apt-get install {package}"))?;
    }
    Ok(())
}

impl Packer<'_> {
    /// Writes the archive. Its folder has the name of etcd's, which installers such as Kubespray
    /// derive from the version of etcd.
    pub(super) fn archive(&self) -> Result<()> {
        let platform = format!("linux-{}", self.architecture.name);
        let folder = format!("etcd-v{}-{platform}", self.etcd_version);
        let tree = Tree::empty()?;
        for file in self.programs.executables.iter().chain(&self.documents()) {
            tree.copy_into(&folder, file)?;
        }
        for file in [&self.help.bash, &self.help.zsh, &self.help.fish] {
            tree.copy_into(&format!("{folder}/completions"), file)?;
        }
        for page in &self.help.pages {
            tree.copy_into(&format!("{folder}/man/man1"), page)?;
        }
        for file in BACKUP_UNITS.into_iter().chain([BACKUP_SETTINGS]) {
            tree.copy_into(&format!("{folder}/backup"), &packaging(file))?;
        }
        // Not a symbolic link: installers move single programs out of the folder.
        let quorate = tree.0.join(&folder).join("quorate");
        tree.create(&format!("{folder}/etcd"), |at| fs::hard_link(&quorate, at))?;
        let archive = format!("quorate-v{}-{platform}.tar.gz", self.version);
        let mut tar = Command::new("tar");
        tar.current_dir(&tree.0)
            .args(["--create", "--gzip", "--sort=name", "--format=ustar"])
            .args(["--owner=0", "--group=0", "--numeric-owner"])
            .arg(format!("--mtime=@{}", self.time_s))
            .arg("--file")
            .arg(self.output.join(&archive))
            .arg(folder);
        self.pack(&archive, &tree, &mut tar)
    }

    /// Writes the package for Debian and Ubuntu.
    pub(super) fn deb(&self) -> Result<()> {
        let tree = self.installed_files("deb")?;
        // postinst explains the second copy.
        tree.copy_into("usr/share/quorate", &packaging("deb/etcd.service"))?;
        for script in ["preinst", "postinst", "prerm", "postrm"] {
            tree.copy_into("DEBIAN", &packaging("deb").join(script))?;
        }
        let control = self.filled_in("deb/control")?;
        tree.create("DEBIAN/control", |at| fs::write(at, control))?;
        let version = self.package_version();
        let architecture = self.architecture.name;
        let package = format!("quorate_{version}_{architecture}.deb");
        let mut dpkg = Command::new("dpkg-deb");
        dpkg.args(["--build", "--root-owner-group", "-Zgzip", "-z6"])
            .arg(&tree.0)
            .arg(self.output.join(&package));
        self.pack(&package, &tree, &mut dpkg)
    }

    /// Writes the package for RHEL, Fedora and their relatives.
    pub(super) fn rpm(&self) -> Result<()> {
        let tree = self.installed_files("rpm")?;
        let top = Tree(tree.0.with_file_name("rpmbuild"));
        let spec = self.filled_in("rpm/quorate.spec")?;
        top.create("quorate.spec", |at| fs::write(at, spec))?;
        let version = self.package_version();
        let machine = self.architecture.machine;
        let package = format!("quorate-{version}-1.{machine}.rpm");
        let mut rpmbuild = Command::new("rpmbuild");
        rpmbuild
            .args(["-bb", "--quiet", &format!("--target={machine}-linux")])
            .arg(top.0.join("quorate.spec"));
        for definition in [
            format!("tree {}", tree.0.display()),
            format!("_topdir {}", top.0.display()),
            format!("_dbpath {}/database", top.0.display()),
            format!("_rpmdir {}", self.output.display()),
            format!("_rpmfilename {package}"),
            "_binary_payload w6.gzdio".into(),
            "_buildhost quorate".into(),
            "use_source_date_epoch_as_buildtime 1".into(),
            "clamp_mtime_to_source_date_epoch 1".into(),
        ] {
            rpmbuild.args(["--define", &definition]);
        }
        self.pack(&package, &tree, &mut rpmbuild)
    }

    /// Writes the bill of materials of each program.
    pub(super) fn boms(&self) -> Result<()> {
        let prefix = format!("quorate-v{}-linux-{}", self.version, self.architecture.name);
        self.programs.boms.iter().try_for_each(|bom| {
            bom.write(&self.output.join(format!("{prefix}.{}.{}", bom.name(), bom::EXTENSION)))
        })
    }

    /// The files that a package of the format `deb` or `rpm` installs.
    fn installed_files(&self, format: &str) -> Result<Tree> {
        let tree = Tree::empty()?;
        for file in &self.programs.executables {
            tree.copy_into("usr/bin", file)?;
        }
        tree.create("usr/bin/etcd", |at| symlink("quorate", at))?;
        for file in &self.documents() {
            tree.copy_into("usr/share/doc/quorate", file)?;
        }
        for page in &self.help.pages {
            tree.copy_into("usr/share/man/man1", page)?;
        }
        tree.create("usr/share/man/man1/etcd.1.gz", |at| symlink("quorate.1.gz", at))?;
        tree.copy_as("usr/share/bash-completion/completions/quorate", &self.help.bash)?;
        // Debian's zsh does not search the usual directory.
        let functions = if format == "deb" { "vendor-completions" } else { "site-functions" };
        tree.copy_into(&format!("usr/share/zsh/{functions}"), &self.help.zsh)?;
        tree.copy_into("usr/share/fish/vendor_completions.d", &self.help.fish)?;
        let own = packaging(format);
        tree.copy_into("usr/lib/systemd/system", &own.join("etcd.service"))?;
        tree.copy_into("usr/share/quorate", &own.join("settings"))?;
        for unit in BACKUP_UNITS {
            tree.copy_into("usr/lib/systemd/system", &packaging(unit))?;
        }
        tree.copy_into("usr/share/quorate", &packaging(BACKUP_SETTINGS))?;
        Ok(tree)
    }

    fn documents(&self) -> Vec<PathBuf> {
        let mut documents = self.programs.licenses.clone();
        documents.extend(MANUAL.map(|page| paths::workspace().join(page)));
        documents
    }

    /// dpkg and rpm mark a prerelease with `~`, and sort it before the release.
    fn package_version(&self) -> String {
        self.version.replace('-', "~")
    }

    /// A file of `packaging/` with values in the place of its `@NAMES@`.
    fn filled_in(&self, template: &str) -> Result<String> {
        let file = packaging(template);
        let text = fs::read_to_string(&file)
            .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let files = self.programs.executables.iter();
        let bytes: u64 = files.flat_map(fs::metadata).map(|file| file.len()).sum();
        Ok(text
            .replace("@VERSION@", &self.package_version())
            .replace("@ETCD_VERSION@", self.etcd_version)
            .replace("@ARCHITECTURE@", self.architecture.name)
            .replace("@GLIBC@", GLIBC)
            .replace("@SIZE_KIB@", &bytes.div_ceil(1024).to_string()))
    }

    fn pack(&self, name: &str, tree: &Tree, packer: &mut Command) -> Result<()> {
        // The modes must not depend on the umask.
        let mut chmod = Command::new("chmod");
        steps::output(chmod.args(["-R", "u=rwX,go=rX,a-s"]).arg(&tree.0))?;
        packer.env("SOURCE_DATE_EPOCH", self.time_s);
        steps::step(&format!("pack {name}"), packer)
    }
}

impl Tree {
    /// Replaces the previous tree.
    fn empty() -> Result<Tree> {
        let folder = programs::target().join("packing/tree");
        recreate(&folder)?;
        Ok(Tree(folder))
    }

    /// Copies a file under its own name. It stays executable if it is.
    fn copy_into(&self, folder: &str, file: &Path) -> Result<()> {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        self.copy_as(&format!("{folder}/{name}"), file)
    }

    fn copy_as(&self, path: &str, file: &Path) -> Result<()> {
        self.create(path, |at| fs::copy(file, at).map(drop))
    }

    fn create(&self, path: &str, create: impl FnOnce(&Path) -> io::Result<()>) -> Result<()> {
        let at = self.0.join(path);
        fs::create_dir_all(at.with_file_name(""))
            .and_then(|()| create(&at))
            .map_err(|error| format!("cannot create {}: {error}", at.display()))
    }
}

/// Creates an empty directory in the place of an existing one.
pub(super) fn recreate(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir_all(folder),
    }
    .map_err(|error| format!("cannot create {}: {error}", folder.display()))
}

fn packaging(path: &str) -> PathBuf {
    paths::workspace().join("packaging").join(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `preinst` below a root that `setup` has filled, and returns its refusal. The journal
    /// has a start of etcd one hour ago.
    fn refusal(setup: &str) -> Option<String> {
        let root = tempfile::tempdir().unwrap();
        let script = format!(
            r#"set -e
            mkdir -p bin etc/default etc/systemd/system/multi-user.target.wants usr/lib/systemd/system
            ln -s /lib/systemd/system/etcd.service etc/systemd/system/multi-user.target.wants
            ln -s /bin/true bin/dpkg-divert; ln -s /bin/false bin/dpkg-query
            printf '#!/bin/sh\necho %s.5 host systemd: Starting\n' $(date -d '1 hour ago' +%s) > bin/journalctl
            chmod +x bin/journalctl
            unit=usr/lib/systemd/system/etcd.service; cp "$0/etcd.service" $unit
            store() {{ mkdir -p var/lib/etcd/default/member/snap; touch -d "$1" var/lib/etcd/default/member/snap/db; }}
            data() {{ mkdir -p data/member/snap; touch -d '1 year ago' data/member/snap/db; }}
            drop_in() {{ mkdir -p etc/systemd/system/etcd.service.d; echo "$1" >> etc/systemd/system/etcd.service.d/a.conf; }}
            {setup}
            DPKG_ROOT=$PWD PATH=$PWD/bin:$PATH sh "$0/preinst" install"#
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).arg(packaging("deb")).current_dir(root.path());
        let output = shell.output().unwrap();
        (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    #[test]
    fn the_deb_is_installed_only_if_the_member_will_find_its_data() {
        let in_unit = Some("has other settings");
        let no_data = Some("has no data of its last run");
        for (setup, expected) in [
            ("", None),
            // As in Debian's unit.
            ("sed -i 's|default/etcd|default/%p|; s/^LimitNOFILE.*/#ExecStart=x/' $unit", None),
            ("sed -i '/^ExecStart/s|$| --data-dir /data|' $unit", in_unit),
            ("sed -i 's|/var/lib/etcd/default|/data|' $unit", in_unit),
            ("sed -i '/ETCD_DATA_DIR/d' $unit", in_unit),
            ("echo ' EnvironmentFile = /etc/etcd.env' >> $unit", in_unit),
            ("echo User=other >> $unit; ln -s /dev/null etc/systemd/system/etcd.service", in_unit),
            ("echo User=other >> $unit; cp $unit etc/systemd/system", None),
            ("echo User=other >> $unit; ln -sr $unit etc/systemd/system", in_unit),
            ("echo Group=etcd >> $unit", None),
            ("echo Group=ssl-cert >> $unit", in_unit),
            ("echo SupplementaryGroups=certs >> $unit", in_unit),
            ("echo LoadCredential=key:/key >> $unit", in_unit),
            // apt has removed the unit.
            ("rm $unit; store now", None),
            ("rm $unit", no_data),
            ("rm $unit; store '2 hours ago'", no_data),
            ("rm $unit; store '2 hours ago'; : > bin/journalctl", None),
            ("rm $unit; echo '# ETCD_DATA_DIR=/data' > etc/default/etcd", no_data),
            ("rm $unit; store now; echo ETCD_DATA_DIR=/empty > etc/default/etcd", no_data),
            ("rm $unit; data; echo 'ETCD_DATA_DIR=\"/data\"' > etc/default/etcd", None),
            ("rm $unit; data; echo 'DAEMON_ARGS=\"--data-dir /data\"' > etc/default/etcd", None),
            ("rm $unit; data; drop_in EnvironmentFile=-/etc/proxy", no_data),
            ("rm $unit; data; drop_in EnvironmentFile=/%p; echo ETCD_DATA_DIR=/data > etcd", None),
            (
                "rm $unit; data; drop_in Environment=ETCD_CONFIG_FILE=/c; echo data-dir: /data > c",
                None,
            ),
            (
                "rm $unit; drop_in Environment=ETCD_CONFIG_FILE=/c; echo data-dir: /data > c",
                no_data,
            ),
            ("rm $unit; drop_in Environment=ETCD_DATA_DIR=%S/etcd", None),
            // etcd has last used the empty directory, or has never run.
            (
                r#"rm $unit; echo "echo '\"data-dir\":\"/var/lib/etcd/default\"'" >> bin/journalctl"#,
                None,
            ),
            ("rm $unit; sed -i '1a case $* in *UNIT=*) exit; esac' bin/journalctl", None),
            ("rm $unit etc/systemd/system/*.wants/etcd.service", None),
        ] {
            match (refusal(setup), expected) {
                (Some(found), Some(expected)) => {
                    assert!(found.contains(expected), "{setup}: {found}")
                }
                (found, expected) => assert_eq!(found.as_deref(), expected, "{setup}"),
            }
        }
    }
}
