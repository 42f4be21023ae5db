//! The variables of `quorate service`: those of the unit, and those of etcdctl in `backup.conf`.
//!
//! The parsers of the member and of the connection read the variables of the process, and safe Rust
//! cannot change those. The command therefore executes itself once more, with the right ones.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

pub(crate) type Variables = BTreeMap<String, String>;

const MEMBER_PREFIX: &str = "ETCD_";
const CLIENT_PREFIX: &str = "ETCDCTL_";

/// The settings of `quorate-backup`, and its variable for another file.
const BACKUP_FILE: &str = "/etc/quorate/backup.conf";
const BACKUP_FILE_VARIABLE: &str = "QUORATE_BACKUP_CONFIG_FILE";

/// Returns if the process has the variables already, and otherwise replaces it.
pub(crate) fn enter(of_unit: &Variables) -> Result<()> {
    let mut wanted = of_unit.clone();
    wanted.retain(|name, _| name.starts_with(MEMBER_PREFIX));
    wanted.extend(of_backups()?);
    // The member does not get the variables of this shell.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let foreign: Vec<String> = names
        .filter(|name| name.starts_with(MEMBER_PREFIX) && !wanted.contains_key(name))
        .collect();
    let is_set = |(name, value)| std::env::var(name).as_ref() == Ok(value);
    if foreign.is_empty() && wanted.iter().all(is_set) {
        return Ok(());
    }
    let program = std::env::current_exe().context("cannot find this program")?;
    let mut command = Command::new(&program);
    for name in foreign {
        command.env_remove(name);
    }
    let error = command.args(std::env::args_os().skip(1)).envs(wanted).exec();
    Err(error).with_context(|| format!("cannot run {}", program.display()))
}

/// The variables of etcdctl in the settings of the backups. Until that file names a store, it has only
/// the defaults of the package.
fn of_backups() -> Result<Variables> {
    let named = std::env::var_os(BACKUP_FILE_VARIABLE).filter(|path| !path.is_empty());
    let path = PathBuf::from(named.clone().unwrap_or_else(|| BACKUP_FILE.into()));
    let text = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound && named.is_none() => String::new(),
        text => text
            .with_context(|| format!("cannot read {}; run this command as root", path.display()))?,
    };
    // Unlike systemd, `quorate-backup` accepts `export`.
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let lines: Vec<&str> = lines.map(|line| line.strip_prefix("export ").unwrap_or(line)).collect();
    let mut variables = parse(&lines.join("\n")).with_context(|| path.display().to_string())?;
    let has_store = variables.get("QUORATE_BACKUP_STORE").is_some_and(|store| !store.is_empty());
    variables.retain(|name, _| has_store && name.starts_with(CLIENT_PREFIX));
    Ok(variables)
}

/// Reads an `EnvironmentFile=` as systemd does: nothing is expanded, and a value without quotes is the
/// rest of its line. An error repeats no value, which may be a secret.
pub(crate) fn parse(text: &str) -> Result<Variables> {
    let mut variables = Variables::new();
    let mut lines = (1..).zip(text.split('\n'));
    while let Some((number, line)) = lines.next() {
        let Some((name, text)) = line.split_once('=') else { continue };
        let name = name.trim();
        if is_name(name) {
            let mut text = text.trim_start().to_owned();
            // Between double quotes, systemd drops a backslash and the end of its line, as a shell does.
            while text.starts_with('"')
                && text.ends_with('\\')
                && let Some((_, next)) = lines.next()
            {
                text.extend(["\n", next]);
            }
            let value = value(text.trim()).with_context(|| {
                format!("line {number}: put the whole value of {name} in quotes, on one line")
            })?;
            variables.insert(name.to_owned(), value);
        }
    }
    Ok(variables)
}

/// `None` for the rare forms, in which systemd differs from a shell.
fn value(text: &str) -> Option<String> {
    let Some(quote) = text.chars().next().filter(|first| matches!(first, '\'' | '"')) else {
        return (!text.contains('\\')).then(|| text.to_owned());
    };
    let [word] = shlex::split(text)?.try_into().ok()?;
    text.ends_with(quote).then_some(word)
}

/// Before version 254, systemd continues a comment that ends with a backslash on the next line.
pub(crate) fn check_comments(text: &str) -> Result<()> {
    let lines = text.split('\n').map(str::trim_start);
    for (number, (line, next)) in (1..).zip(lines.clone().zip(lines.skip(1))) {
        let is_setting = next.split_once('=').is_some_and(|(name, _)| is_name(name.trim()));
        ensure!(
            !(line.starts_with(['#', ';']) && line.ends_with('\\') && is_setting),
            "line {number}: the comment ends with a backslash, so systemd before 254 ignores the next line; remove the backslash, or that line"
        );
    }
    Ok(())
}

pub(crate) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_that_may_hide_a_setting_is_rejected() {
        check_comments("#A=b \\\n#  c\nB=d").unwrap();
        check_comments("#A=b \\\nB=d").unwrap_err();
    }

    #[test]
    fn a_file_is_read_as_by_systemd() {
        for (line, expected) in [
            ("A=first\r\n A = 0 3 * * * ", Some("0 3 * * *")),
            ("A='a $ecret # 1'", Some("a $ecret # 1")),
            (r#"A="$B \"c\"""#, Some(r#"$B "c""#)),
            ("A=\"\"", Some("")),
            ("A=b # c", Some("b # c")),
            ("A=\"b \\\n c\"", Some("b  c")),
            ("#A=b\n;A=b\nexport A=b", None),
        ] {
            assert_eq!(parse(line).unwrap().get("A").map(String::as_str), expected, "{line}");
        }
    }

    #[test]
    fn a_value_that_continues_is_rejected_and_not_printed() {
        for line in ["A=\"secret\nb\"", "A=secret \\\nb", "A='secret' # comment"] {
            let error = parse(&format!("\n{line}")).unwrap_err().to_string();
            assert!(error.starts_with("line 2") && !error.contains("secret"), "{error}");
        }
    }
}
