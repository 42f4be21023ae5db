//! The syntax trees of the repository's Rust files, for the checks that read code.

use std::collections::BTreeMap;

use proc_macro2::{TokenStream, TokenTree};
use syn::parse::discouraged::Speculative as _;
use syn::parse::{Parse, ParseStream, Parser as _};
use syn::spanned::Spanned;
use syn::{Attribute, Stmt};

use super::files::Texts;
use crate::Result;

/// The files by their paths from the root.
pub(super) type Trees = BTreeMap<String, syn::File>;

/// Parses all Rust files that are not generated.
pub(super) fn parse(texts: &Texts) -> Result<Trees> {
    let is_source = |file: &str| file.ends_with(".rs") && !file.contains("/generated");
    let parse = |(file, text): (&String, &String)| match syn::parse_file(text) {
        Ok(tree) => Ok((file.clone(), tree)),
        Err(error) => Err(format!("{file}:{}: {error}", error.span().start().line)),
    };
    texts.iter().filter(|(file, _)| is_source(file)).map(parse).collect()
}

pub(super) fn line(node: &impl Spanned) -> usize {
    node.span().start().line
}

/// Whether one of the attributes is `#[cfg(test)]`.
pub(super) fn is_test(attributes: &[Attribute]) -> bool {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.into_iter().any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
}

/// Whether the item is only compiled for tests.
pub(super) fn is_test_item(item: &syn::Item) -> bool {
    is_test(match item {
        syn::Item::Const(item) => &item.attrs,
        syn::Item::Enum(item) => &item.attrs,
        syn::Item::Fn(item) => &item.attrs,
        syn::Item::Impl(item) => &item.attrs,
        syn::Item::Macro(item) => &item.attrs,
        syn::Item::Mod(item) => &item.attrs,
        syn::Item::Static(item) => &item.attrs,
        syn::Item::Struct(item) => &item.attrs,
        syn::Item::Trait(item) => &item.attrs,
        syn::Item::Type(item) => &item.attrs,
        syn::Item::Use(item) => &item.attrs,
        _ => &[],
    })
}

/// The statements and expressions among the arguments of a macro. Each macro has a syntax of its
/// own, so tokens that start neither are skipped.
pub(super) fn statements(tokens: TokenStream) -> Vec<Stmt> {
    fn take<T: Parse>(input: ParseStream<'_>) -> Option<T> {
        let ahead = input.fork();
        ahead.parse().ok().inspect(|_| input.advance_to(&ahead))
    }
    let mut found = Vec::new();
    let collect = |input: ParseStream<'_>| {
        while !input.is_empty() {
            if let Some(statement) = take(input).or_else(|| Some(Stmt::Expr(take(input)?, None))) {
                found.push(statement);
            } else if let TokenTree::Group(group) = input.parse()? {
                found.extend(statements(group.stream()));
            }
        }
        Ok(())
    };
    // An error only reports tokens that were left over.
    let _ = collect.parse2(tokens);
    found
}

/// The trees of files with these paths and texts.
#[cfg(test)]
pub(super) fn of(files: &[(&str, &str)]) -> Trees {
    let texts = files.iter().map(|(file, text)| ((*file).to_owned(), (*text).to_owned()));
    parse(&texts.collect()).expect("valid Rust")
}
