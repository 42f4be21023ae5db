//! The beginning of the commands that an undo prints: the one that the user has typed.

use readable::escape_except;

/// These take a value, and are replaced by other flags or are secret.
const DROPPED_FLAGS: [&str; 9] = [
    "--revision",
    "--time",
    "--until",
    "--revert",
    "--since",
    "--backup",
    "--snapshot-file",
    "--password",
    "--auth-jwt-token",
];
const DROPPED_SWITCHES: [&str; 4] =
    ["--overwritten", "--yes", "--dry-run", "--accept-other-cluster"];

/// The command line of this process with only the flags that select the cluster, the store and the keys.
pub(super) fn without_action() -> String {
    let text = |word: std::ffi::OsString| escape_except(word.as_encoded_bytes(), &['\\']);
    readable::command_line(&kept(std::env::args_os().map(text)))
}

fn kept(mut words: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        let (flag, value) =
            word.split_once('=').map_or((&*word, None), |(flag, value)| (flag, Some(value)));
        if DROPPED_FLAGS.contains(&flag) || flag == "--user" {
            let value = value.map(str::to_owned).or_else(|| words.next()).unwrap_or_default();
            let user = value.split(':').next().filter(|_| flag == "--user");
            kept.extend(user.map(|name| format!("--user={name}")));
        } else if !DROPPED_SWITCHES.contains(&flag) {
            kept.push(word);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_command_has_no_secret_and_no_confirmation() {
        let typed = "b undo --user ann:secret --password=secret --prefix /a --yes --revision 7 --until=9 --user=bob:secret";
        let words = kept(typed.split(' ').map(str::to_owned));
        assert_eq!(words.join(" "), "b undo --user=ann --prefix /a --user=bob");
    }
}
