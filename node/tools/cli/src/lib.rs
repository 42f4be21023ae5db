//! Command lines in the forms of etcd's and kubectl's tools, parsed by clap.
//!
//! The flag packages of Go accept four forms that clap does not: a single dash before a long name,
//! the flags of a subcommand before its name, `=true` or `=false` after a boolean flag, and an empty
//! value for a flag with a default. [`parse`] therefore rewrites the arguments: `-total 5 put --json=true`
//! becomes `put --total=5 --json`. Names, values, help and errors are clap's.
#![forbid(unsafe_code)]

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use clap::error::ErrorKind;
use clap::{Arg, Command, Error, Parser};

/// Parses the arguments after the program's name, or after the name of the subcommand that `T`
/// describes.
///
/// # Errors
/// The arguments are invalid, or request the help text. [`Error::print`] prints both.
pub fn parse<T: Parser>(arguments: &[String]) -> Result<T, Error> {
    let command = T::command();
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let name = name.to_owned();
    let mut command = command.no_binary_name(true).bin_name(name);
    let arguments = rewrite(&command, arguments);
    let mut matches = command.try_get_matches_from_mut(arguments)?;
    T::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// The error for flags that are valid alone, but not together.
pub fn usage(text: impl Display) -> Error {
    Error::raw(
        ErrorKind::ValueValidation,
        format!("{text}\n\nFor more information, try '--help'.\n"),
    )
}

/// The items of a list flag without surrounding spaces and without empty ones.
pub fn items(list: &[String]) -> Vec<String> {
    let items = list.iter().map(|item| item.trim());
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// A value parser for a number in a range.
pub fn number<T: FromStr + PartialOrd + Display>(
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone
where
    RangeInclusive<T>: Clone,
{
    move |text| match text.parse() {
        Ok(value) if range.contains(&value) => Ok(value),
        _ => Err(format!("expected a number from {} to {}", range.start(), range.end())),
    }
}

/// Rewrites arguments to the name of the subcommand, then `--name=value` for each flag with a value,
/// `--name` for other flags, and positional arguments. Unknown flags are kept, so that clap returns
/// the error.
pub fn rewrite(command: &Command, arguments: &[String]) -> Vec<String> {
    let flags = flags(command);
    let mut subcommand = None;
    let mut rewritten = Vec::new();
    let mut left = arguments.iter();
    while let Some(argument) = left.next() {
        if argument == "--" {
            rewritten.push(argument.clone());
            rewritten.extend(left.cloned());
            break;
        }
        let Some(body) = argument.strip_prefix('-') else {
            if subcommand.is_none() && command.has_subcommands() {
                subcommand = Some(argument.clone());
            } else {
                rewritten.push(argument.clone());
            }
            continue;
        };
        let found = found(&flags, body);
        if found.is_empty() {
            let is_long = body.len() > 1 && !body.starts_with('-');
            rewritten.push(format!("{}{argument}", if is_long { "-" } else { "" }));
        }
        for (flag, value) in found {
            let name = flag.get_long().unwrap_or_default();
            let takes_value = flag.get_action().takes_values();
            let value = match value {
                None if requires_value(flag) => left.next().map(String::as_str),
                value => value,
            };
            match value {
                // The last value counts.
                Some("false") if !takes_value => {
                    rewritten.retain(|earlier| earlier.strip_prefix("--") != Some(name));
                }
                Some("true") if !takes_value => rewritten.push(format!("--{name}")),
                Some("") if !flag.get_default_values().is_empty() => {}
                Some(value) => rewritten.push(format!("--{name}={value}")),
                None => rewritten.push(format!("--{name}")),
            }
        }
    }
    subcommand.into_iter().chain(rewritten).collect()
}

/// Whether an argument from [`rewrite`] is a flag whose value is missing.
pub fn needs_value(command: &Command, argument: &str) -> bool {
    let flags = flags(command);
    let found = found(&flags, argument.strip_prefix('-').unwrap_or_default());
    found.iter().any(|(flag, value)| value.is_none() && requires_value(flag))
}

/// Whether the next argument is the value of a flag that has none. A boolean has its value only after
/// an equals sign.
fn requires_value(flag: &Arg) -> bool {
    flag.get_action().takes_values() && !flag.is_require_equals_set()
}

/// The flags of a command and its subcommands.
fn flags(command: &Command) -> Vec<&Arg> {
    let own = command.get_arguments().filter(|arg| !arg.is_positional());
    own.chain(command.get_subcommands().flat_map(flags)).collect()
}

/// The flags in an argument without its first dash, with the values that it contains: one flag, or
/// several of one letter such as `Aojson`. Empty if the flag is unknown.
fn found<'a>(flags: &[&'a Arg], body: &'a str) -> Vec<(&'a Arg, Option<&'a str>)> {
    let mut found = Vec::new();
    for (at, letter) in body.char_indices() {
        let Some(flag) = flags.iter().find(|flag| flag.get_short() == Some(letter)) else {
            break;
        };
        let rest = &body[at + letter.len_utf8()..];
        if rest.is_empty() || flag.get_action().takes_values() {
            let value = rest.strip_prefix('=').unwrap_or(rest);
            found.push((*flag, (!rest.is_empty()).then_some(value)));
            return found;
        }
        found.push((*flag, None));
    }
    let body = body.strip_prefix('-').unwrap_or(body);
    let (name, value) = match body.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (body, None),
    };
    let flag = flags.iter().find(|flag| flag.get_long() == Some(name));
    flag.map(|flag| (*flag, value)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use clap::{Args, Subcommand};

    use super::*;

    #[derive(Debug, Parser)]
    struct Tool {
        #[command(subcommand)]
        command: Tools,
    }

    #[derive(Debug, Subcommand)]
    enum Tools {
        Put(Put),
    }

    #[derive(Debug, Args)]
    #[command(args_override_self = true)]
    struct Put {
        #[arg(long, default_value_t = 10, value_parser = number(1..=100_u64))]
        total: u64,
        #[arg(long, short)]
        all: bool,
        #[arg(long, short)]
        output: Option<String>,
        words: Vec<String>,
        #[arg(last = true)]
        rest: Vec<String>,
    }

    fn read(line: &str) -> Result<Put, Error> {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse(&arguments).map(|Tool { command }| {
            let Tools::Put(put) = command;
            put
        })
    }

    #[test]
    fn the_forms_of_go_are_accepted() {
        for line in [
            "put --total 7 --all -o json k",
            "-total=7 --all=true -ojson put k",
            "--total 3 put k -total 7 -o=json --all=false -a",
            "-ao json put k --total=7",
        ] {
            let put = read(line).expect(line);
            let given = (put.total, put.all, put.output.as_deref());
            assert_eq!(given, (7, true, Some("json")), "{line}");
            assert_eq!(put.words, ["k"], "{line}");
        }
        let put =
            read("put --all --all=false --total= --output --total -- -total -x").expect("valid");
        assert_eq!((put.total, put.all), (10, false));
        assert_eq!(put.output.as_deref(), Some("--total"));
        assert_eq!(put.rest, ["-total", "-x"]);
        // Without a default, an empty value is the value: a script may have an unset variable.
        let put = read("put --output=").expect("valid");
        assert_eq!(put.output.as_deref(), Some(""));
    }

    #[test]
    fn an_error_names_the_flag_and_the_value() {
        for (line, text) in [
            ("put --totl=7", "'--totl'"),
            ("put -totl=7", "'--totl'"),
            ("put --total", "'--total <TOTAL>'"),
            ("put --total=7x", "'7x' for '--total <TOTAL>': expected a number from 1 to 100"),
            ("put --all=maybe", "'maybe' for '--all'"),
            ("putt", "'putt'"),
        ] {
            let error = read(line).expect_err(line).to_string();
            assert!(error.contains(text), "{line}: {error}");
        }
    }
}
