//! Finds the modules of a crate that each of its files uses, outside of tests and comments.
//!
//! A name that a module has imported or re-exports counts for the file that defines it; a name from
//! a glob import counts only for the module of the glob.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{Ident, UseTree};

use super::syntax::{self, Trees};

/// The path of a module or item from the root of the crate.
pub(super) type ItemPath = Vec<String>;

/// The modules that each module uses.
pub(super) type Uses = BTreeMap<ItemPath, BTreeSet<ItemPath>>;

/// Imports that are followed for one path. `use a::a;` would otherwise be followed without end.
const IMPORTS_FOLLOWED_MAX: usize = 8;

#[derive(Default)]
struct File {
    /// The module that is being visited: that of the file, or one inside it.
    scope: ItemPath,
    /// The modules that `mod name;` declares.
    children: Vec<ItemPath>,
    /// All paths. One into another crate looks like a path to an item of this file.
    paths: Vec<ItemPath>,
    /// The paths of `use` items, by the names that they introduce.
    imports: BTreeMap<String, ItemPath>,
}

/// Reads the file `root`, such as a `lib.rs` or `main.rs`, and the files that its `mod` lines reach.
pub(super) fn of_crate(trees: &Trees, root: &str) -> Uses {
    let folder = root.rsplit_once('/').map_or(".", |(folder, _)| folder);
    let mut files = BTreeMap::new();
    let mut unread: Vec<ItemPath> = vec![Vec::new()];
    while let Some(module) = unread.pop() {
        let read = |end| trees.get(&format!("{folder}/{}{end}", module.join("/")));
        let tree = if module.is_empty() {
            trees.get(root)
        } else {
            read(".rs").or_else(|| read("/mod.rs"))
        };
        if let Some(tree) = tree {
            let mut file = File { scope: module.clone(), ..File::default() };
            file.visit_file(tree);
            unread.extend(file.children.iter().cloned());
            files.insert(module, file);
        }
    }
    let used = |file: &File| file.paths.iter().map(|path| definer(&files, path)).collect();
    files.iter().map(|(module, file)| (module.clone(), used(file))).collect()
}

/// The module whose file defines the item.
fn definer(files: &BTreeMap<ItemPath, File>, path: &[String]) -> ItemPath {
    let mut path = path.to_vec();
    let mut module = Vec::new();
    for _ in 0..IMPORTS_FOLLOWED_MAX {
        let length = (1..=path.len()).rfind(|&length| files.contains_key(&path[..length]));
        let (start, rest) = path.split_at(length.unwrap_or(0));
        module = start.to_vec();
        match rest.first().and_then(|name| files[start].imports.get(name)) {
            Some(import) => path = [import, &rest[1..]].concat(),
            None => break,
        }
    }
    module
}

impl File {
    fn import(&mut self, tree: &UseTree, path: ItemPath) {
        let (path, name) = match tree {
            UseTree::Path(start) => return self.import(&start.tree, follow(path, &start.ident)),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.import(tree, path.clone()));
            }
            UseTree::Glob(_) => (path, None),
            UseTree::Rename(end) => (follow(path, &end.ident), Some(end.rename.to_string())),
            UseTree::Name(end) => {
                let path = follow(path, &end.ident);
                (path.clone(), path.last().cloned())
            }
        };
        self.imports.extend(name.map(|name| (name, path.clone())));
        self.paths.push(path);
    }
}

impl Visit<'_> for File {
    fn visit_item(&mut self, item: &syn::Item) {
        if !syntax::is_test_item(item) {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if !syntax::is_test(&method.attrs) {
            visit::visit_impl_item_fn(self, method);
        }
    }

    fn visit_field(&mut self, field: &syn::Field) {
        if !syntax::is_test(&field.attrs) {
            visit::visit_field(self, field);
        }
    }

    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        self.scope.push(module.ident.to_string());
        if module.content.is_none() {
            self.children.push(self.scope.clone());
        }
        visit::visit_item_mod(self, module);
        self.scope.pop();
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        self.import(&item.tree, self.scope.clone());
    }

    fn visit_path(&mut self, path: &syn::Path) {
        // A single name is a variable, or was imported.
        if path.segments.len() > 1 {
            let names = path.segments.iter().map(|segment| &segment.ident);
            self.paths.push(names.fold(self.scope.clone(), follow));
        }
        visit::visit_path(self, path);
    }

    /// `pub(in crate::a)` uses nothing.
    fn visit_visibility(&mut self, _: &syn::Visibility) {}

    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        syntax::statements(call.tokens.clone()).iter().for_each(|inner| self.visit_stmt(inner));
    }
}

/// The path after one more segment.
fn follow(mut path: ItemPath, segment: &Ident) -> ItemPath {
    match segment.to_string().as_str() {
        "crate" => path.clear(),
        "super" => _ = path.pop(),
        "self" => {}
        name => path.push(name.to_owned()),
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The other modules that `a::x` uses if it has this code.
    fn used_by(code: &str) -> Vec<String> {
        let trees = syntax::of(&[
            ("src/lib.rs", "mod a; mod b; mod c; pub use c::Exported;"),
            ("src/a.rs", "mod x; mod y;"),
            ("src/a/x.rs", code),
            ("src/a/y.rs", ""),
            ("src/b/mod.rs", "pub mod z;"),
            ("src/b/z.rs", ""),
            ("src/c.rs", ""),
        ]);
        let uses = of_crate(&trees, "src/lib.rs");
        let used = &uses[&["a", "x"].map(str::to_owned)[..]];
        let names = used.iter().map(|module| module.join("::"));
        names.filter(|name| name != "a::x").collect()
    }

    #[test]
    fn paths_and_groups_lead_to_the_file_that_defines_the_item() {
        assert_eq!(used_by("use crate::{b::{self, z::{A, B as C}}, c::*};"), ["b", "b::z", "c"]);
        assert_eq!(used_by("fn f<'a>(_: &'a super::y::A) { super::super::c::f() }"), ["a::y", "c"]);
        assert_eq!(used_by("use crate::b as d; fn f() { d::z::f::<u8>() }"), ["b", "b::z"]);
        assert_eq!(used_by(r#"fn f() { info!(a = %crate::c::f(), "b") }"#), ["c"]);
        assert_eq!(used_by("use crate::Exported;"), ["c"]);
        assert_eq!(used_by("mod inner { use super::y; } use super::A;"), ["a"]);
        assert_eq!(used_by("use b::b; use std::c; pub(in crate::a) fn f() {}"), [""; 0]);
    }

    #[test]
    fn comments_strings_and_tests_use_nothing() {
        let code = r##"
            /// [`crate::b`]
            fn f() { g('"', '\'', "\" crate::b", r#"" crate::b"#); /* crate::b */ }
            struct A { #[cfg(test)] a: crate::b::A, b: super::y::B }
            #[cfg(test)] use crate::b;
            #[cfg(test)] impl<A, B> C<A, B> { fn f() { crate::b::f('}') } }
            use crate::c;
        "##;
        assert_eq!(used_by(code), ["a::y", "c"]);
    }
}
