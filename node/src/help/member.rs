//! The text of `quorate help flags`.
//!
//! Scripts read it, so the first line of a flag has etcd's form, `  --name 'default'`, and no other
//! line begins with two spaces and a dash.

use super::wrap::{self, WIDTH};
use crate::flags::{FLAGS, Flag, Kind};

/// How the flags are written, also for the manual page.
pub(super) const SYNTAX: &str = "\
A member has the flags of etcd, and those marked \"Quorate only\". \
Each setting is also a variable: --data-dir is ETCD_DATA_DIR. \
Write a boolean as --name or --name=false, a duration as 100ms or 1m30s, \
and several URLs with commas between them.";

const INDENT: &str = "        ";

/// All flags in their sections, except for the obsolete ones, which etcd does not list either.
pub(super) fn flags() -> String {
    let mut text = wrap::line("", &format!("{SYNTAX} The default follows the name of a flag."));
    for section in FLAGS.chunk_by(|a, b| a.section == b.section) {
        text += &format!("\n{}:\n", section[0].section);
        text.extend(section.iter().filter_map(entry));
    }
    text
}

/// Whether a flag is one of etcd 3.7 or of Quorate, and not of an earlier version.
pub(super) fn is_current(flag: &Flag) -> bool {
    !flag.help.is_empty()
}

/// The type, the meaning and the default of a current flag.
pub(super) fn description_with_default(flag: &Flag) -> String {
    match flag.default {
        "" => description(flag),
        default => format!("{} Default: '{default}'.", description(flag)),
    }
}

fn entry(flag: &Flag) -> Option<String> {
    let mut head = format!("  --{}", flag.name);
    let with_default = format!("{head} '{}'", flag.default);
    let meaning = match flag.kind {
        Kind::Renamed => format!("The same as --{}.", flag.successor().name),
        Kind::Gate(gate) => format!("The feature gate {gate}."),
        Kind::Removed(what) => format!("No effect: etcd has removed {what}."),
        _ if !is_current(flag) => return None,
        _ if flag.default.is_empty() || with_default.len() > WIDTH => {
            description_with_default(flag)
        }
        _ => {
            head = with_default;
            description(flag)
        }
    };
    Some(format!("{head}\n{}", wrap::line(INDENT, &meaning)))
}

fn description(flag: &Flag) -> String {
    let kind = flag.type_name();
    let mark = if flag.is_own() { ", Quorate only" } else { "" };
    format!("[{kind}{mark}] {}", flag.help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_is_in_exactly_one_section() {
        let text = flags();
        let count = |wanted: &str| {
            text.lines().filter(|line| line.split(" '").next() == Some(wanted)).count()
        };
        for flag in FLAGS {
            let is_obsolete = flag.kind == Kind::Ignored && flag.help.is_empty();
            assert_eq!(
                count(&format!("  --{}", flag.name)),
                usize::from(!is_obsolete),
                "{}",
                flag.name
            );
            assert_eq!(count(&format!("{}:", flag.section)), 1, "{}", flag.section);
            let is_in_last_section = flag.section == "Flags of etcd 3.5 and 3.6";
            assert_eq!(is_current(flag), !is_in_last_section, "{}", flag.name);
        }
    }

    #[test]
    fn a_flag_has_its_default_its_type_and_its_mark() {
        let text = flags();
        for part in [
            "\n  --max-wals '5'\n        [unsigned] Maximum",
            "\n  --wal-dir\n        [string] Path",
            "\n  --auto-defrag 'true'\n        [boolean, Quorate only] Defragment",
            "'{\"maxsize\":",
        ] {
            assert!(text.contains(part), "{part:?} is not in {text}");
        }
        assert_eq!(
            text.matches(", Quorate only]").count(),
            member_flags::names(Flag::is_own).len()
        );
    }
}
