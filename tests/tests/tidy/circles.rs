//! A rule for imports: the modules of a folder import each other in one direction only.
//!
//! An import counts between the two modules of the same folder that it connects: where `a/b.rs` uses something of
//! `c/d.rs`, `a` imports `c`. What a module takes from the one that declares it does not count, nor the other way round.
//! A name that a module only passes on belongs to the module that defines it. Tests are left out.
//!
//! ```text
//!  use crate::c::D;  in a/b.rs  -->  c has `pub use self::d::D`  -->  a -> c
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::Finding;
use crate::source::Source;

/// The most modules through which a name is followed to its definition.
const PASSED_ON_MAX: usize = 8;

/// The folder of the server's code, and all its modules. Each may use only those after it.
const SERVER: &str = "server/src";
const SERVER_LAYERS: [&str; 14] = [
    "cli",
    "embed",
    "member",
    "api",
    "migration",
    "doctor",
    "net",
    "telemetry",
    "tasks",
    "limits",
    "storage",
    "config",
    "platform",
    "printing",
];

/// A path in a crate, without `crate`.
type Path = Vec<String>;

/// The files of a crate by their module.
type Modules<'a> = BTreeMap<Path, &'a Source>;

/// The imports between the modules of one folder, by the importing module.
type Edges = BTreeMap<String, Vec<Edge>>;

/// A path in a file that leads into its own crate.
struct Import {
    path: Path,
    /// The name that the file has for it. None if the path is used without an import.
    name: Option<String>,
    line: usize,
}

/// An import of the module `to`, and where it stands.
struct Edge {
    to: String,
    file: String,
    line: usize,
}

/// Checks all crates.
pub fn check(sources: &[Source]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (root, modules) in crates(sources) {
        let edges = edges(&modules);
        if root == SERVER {
            findings.extend(check_layers(&modules, edges.get(&Path::new())));
        }
        for (parent, edges) in edges {
            let circles = edges.keys().filter_map(|module| circle(&edges, module));
            if let Some(shortest) = circles.min_by_key(Vec::len) {
                let folder = [&[root.to_owned()][..], &parent[..]].concat().join("/");
                findings.push(finding(&folder, &shortest));
            }
        }
    }
    findings
}

/// Finds modules of the server that are in no layer, and imports of a higher layer.
fn check_layers(modules: &Modules<'_>, edges: Option<&Edges>) -> Vec<Finding> {
    let depth = |name: &str| SERVER_LAYERS.iter().position(|layer| *layer == name);
    let mut findings = Vec::new();
    for (module, source) in modules {
        if module.first().is_some_and(|name| depth(name).is_none()) {
            let what = format!("move this into one of {}", SERVER_LAYERS.join(", "));
            findings.push(Finding::new(&source.path, 0, what));
        }
    }
    for (from, edges) in edges.into_iter().flatten() {
        for edge in edges.iter().filter(|edge| depth(&edge.to) < depth(from)) {
            let what = format!("`{from}` must not use `{}`, which is not below it", edge.to);
            findings.push(Finding::new(&edge.file, edge.line, what));
        }
    }
    findings
}

fn finding(folder: &str, circle: &[&Edge]) -> Finding {
    let steps = circle.iter().map(|edge| format!("{}:{} uses `{}`", edge.file, edge.line, edge.to));
    let steps = steps.collect::<Vec<_>>().join(", ");
    let what = format!(
        "modules import each other in a circle: {steps}. Move what both need into a module below them, or the code \
         that connects them into one above"
    );
    Finding::new(folder, 0, what)
}

/// The shortest way of imports from a module back to itself.
fn circle<'a>(edges: &'a Edges, module: &str) -> Option<Vec<&'a Edge>> {
    let mut seen = BTreeSet::new();
    let mut ways: VecDeque<Vec<&Edge>> = VecDeque::from([Vec::new()]);
    while let Some(way) = ways.pop_front() {
        let end = way.last().map_or(module, |edge| edge.to.as_str());
        if end == module && !way.is_empty() {
            return Some(way);
        }
        for edge in edges.get(end).into_iter().flatten() {
            if seen.insert(&edge.to) {
                ways.push_back([&way[..], &[edge][..]].concat());
            }
        }
    }
    None
}

/// The modules of each crate, by the folder of its `lib.rs` or `main.rs`. A binary of one file, or one that shares the
/// folder of a library, has no modules of its own.
fn crates(sources: &[Source]) -> BTreeMap<&str, Modules<'_>> {
    // Everything under `tests/` counts as a test, the crates there too.
    let is_of_crate = |source: &&Source| {
        source.path.contains("/src/") && (!source.is_test || source.path.starts_with("tests/"))
    };
    let files = || sources.iter().filter(is_of_crate);
    let folders_of = |name: &str| {
        let folders = files().filter_map(|source| source.path.strip_suffix(name));
        folders.collect::<BTreeSet<&str>>()
    };
    let (libraries, binaries) = (folders_of("/lib.rs"), folders_of("/main.rs"));
    let mut crates: BTreeMap<&str, Modules<'_>> = BTreeMap::new();
    for source in files() {
        let is_above = |root: &&&str| {
            source.path.strip_prefix(**root).is_some_and(|rest| rest.starts_with('/'))
        };
        let roots = libraries.union(&binaries).filter(is_above);
        let Some(root) = roots.copied().max_by_key(|root| root.len()) else { continue };
        let stem = source.path[root.len() + 1..].trim_end_matches(".rs").trim_end_matches("/mod");
        let module = match stem {
            "main" if libraries.contains(root) => continue,
            "lib" | "main" => Path::new(),
            _ if stem.starts_with("bin/") => continue,
            _ => stem.split('/').map(str::to_owned).collect(),
        };
        crates.entry(root).or_default().insert(module, source);
    }
    crates
}

/// The imports between modules of the same folder, by the module that declares them.
fn edges(modules: &Modules<'_>) -> BTreeMap<Path, Edges> {
    let imports = modules.iter().map(|(module, source)| (module, imports(source, module, modules)));
    let imports: Vec<(&Path, Vec<Import>)> = imports.collect();
    let mut names: BTreeMap<&[String], BTreeMap<&str, &Path>> = BTreeMap::new();
    for (module, imports) in &imports {
        let named =
            imports.iter().filter_map(|import| Some((import.name.as_deref()?, &import.path)));
        names.insert(module.as_slice(), named.collect());
    }
    let mut edges: BTreeMap<Path, Edges> = BTreeMap::new();
    for (module, import) in
        imports.iter().flat_map(|(m, imports)| imports.iter().map(move |i| (*m, i)))
    {
        let target = definition(&import.path, &names);
        let common = module.iter().zip(&target).take_while(|(a, b)| a == b).count();
        // One of the two declares the other.
        let (Some(from), Some(to)) = (module.get(common), target.get(common)) else { continue };
        let file = modules.get(module).map_or_else(String::new, |source| source.path.clone());
        let edge = Edge { to: to.clone(), file, line: import.line };
        let edges = edges.entry(module[..common].to_vec()).or_default();
        edges.entry(from.clone()).or_default().push(edge);
    }
    edges
}

/// The module that defines what a path names.
fn definition(path: &Path, names: &BTreeMap<&[String], BTreeMap<&str, &Path>>) -> Path {
    let depth_of = |path: &Path| {
        (0..=path.len()).rev().find(|depth| names.contains_key(&path[..*depth])).unwrap_or(0)
    };
    let mut path = path.clone();
    for _ in 0..PASSED_ON_MAX {
        let depth = depth_of(&path);
        let passed_on = names.get(&path[..depth]).zip(path.get(depth));
        match passed_on.and_then(|(names, name)| names.get(&**name)) {
            Some(next) if next[..] != path[..=depth] => {
                path = [&next[..], &path[depth + 1..]].concat();
            }
            Some(_) | None => break,
        }
    }
    path.truncate(depth_of(&path));
    path
}

/// The paths in a file that lead into its own crate.
fn imports(source: &Source, module: &Path, modules: &Modules<'_>) -> Vec<Import> {
    let (mut imports, mut at) = (Vec::new(), 0);
    while let Some(token) = source.tokens.get(at) {
        let is_use = token.text == "use";
        let is_inside = at.checked_sub(1).is_some_and(|before| source.token(Some(before)) == "::");
        let is_root = matches!(&*token.text, "crate" | "self" | "super");
        if !is_use && (!is_root || is_inside || source.token(Some(at + 1)) != "::") {
            at += 1;
            continue;
        }
        let (paths, end) = paths(source, at + usize::from(is_use));
        for (path, name) in paths {
            if let Some(path) = absolute(&path, module, modules) {
                imports.push(Import { path, name: is_use.then_some(name), line: token.line });
            }
        }
        at = end.max(at + 1);
    }
    imports
}

/// The paths that begin at the token `at`, several if braces follow, each with its last or new name. Also returns where
/// they end.
fn paths(source: &Source, mut at: usize) -> (Vec<(Path, String)>, usize) {
    let (mut found, mut path, mut groups) = (Vec::new(), Path::new(), Vec::new());
    // True where a name or a brace may follow; the new name of the current path.
    let (mut is_open, mut renamed) = (true, None);
    loop {
        let token = source.token(Some(at));
        let is_name = token == "*" || token.starts_with(|c: char| c.is_alphabetic() || c == '_');
        match token {
            "::" => is_open = true,
            "{" if is_open => groups.push(path.len()),
            "as" if !is_open => {
                at += 1;
                renamed = Some(source.token(Some(at)).to_owned());
            }
            _ if is_open && is_name => {
                path.push(token.to_owned());
                is_open = false;
            }
            _ => {
                let start = groups.last().copied().unwrap_or(0);
                if path.len() > start {
                    let mut whole = path.clone();
                    // `a::{self}` is `a`.
                    _ = whole.pop_if(|last| *last == "self" && start > 0);
                    let name = renamed.take().or_else(|| whole.last().cloned());
                    found.push((whole, name.unwrap_or_default()));
                }
                match token {
                    "," if !groups.is_empty() => {
                        path.truncate(start);
                        is_open = true;
                    }
                    "}" if groups.len() > 1 => {
                        groups.pop();
                        path.truncate(groups.last().copied().unwrap_or(0));
                    }
                    _ => return (found, at),
                }
            }
        }
        at += 1;
    }
}

/// The path from the root of the crate. None if it leads out of it.
fn absolute(path: &[String], module: &Path, modules: &Modules<'_>) -> Option<Path> {
    let (first, rest) = path.split_first()?;
    let from = match &**first {
        "crate" => return Some(rest.to_vec()),
        "self" => return Some([&module[..], rest].concat()),
        "super" => {
            let up = path.iter().take_while(|name| *name == "super").count();
            return Some([module.get(..module.len().checked_sub(up)?)?, &path[up..]].concat());
        }
        _ => [&module[..], path].concat(),
    };
    modules.contains_key(&from[..=module.len()]).then_some(from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::sample;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let sources = files.iter().map(|(path, text)| sample(path, text)).collect::<Vec<_>>();
        check(&sources).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn modules_that_import_each_other_are_found() {
        let files = [
            ("crates/x/src/lib.rs", "mod a;\nmod b;\npub use self::a::A;\n"),
            ("crates/x/src/a/mod.rs", "mod c;\npub use self::c::A;\n"),
            ("crates/x/src/a/c.rs", "use std::fmt;\nuse crate::b::{self, B};\npub struct A;\n"),
            ("crates/x/src/b.rs", "pub struct B;\nfn b() {\n    crate::A::new();\n}\n"),
        ];
        let found_one = found(&files);
        assert_eq!(found_one.len(), 1, "{found_one:?}");
        let uses = "crates/x/src/a/c.rs:2 uses `b`, crates/x/src/b.rs:3 uses `a`.";
        assert!(found_one[0].contains(uses), "{found_one:?}");
    }

    #[test]
    fn parents_and_tests_may_import_in_both_directions() {
        let files = [
            ("crates/x/src/lib.rs", "mod a;\nmod b;\n"),
            ("crates/x/src/a/mod.rs", "mod c;\nuse self::c::C;\npub struct A(C);\n"),
            ("crates/x/src/a/c.rs", "use super::A;\nuse crate::b::B;\npub struct C;\n"),
            (
                "crates/x/src/b.rs",
                "pub struct B;\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n",
            ),
        ];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn the_server_imports_downwards_and_has_no_loose_modules() {
        let lib = ("server/src/lib.rs", "mod api;\nmod net;\n");
        let api = ("server/src/api/mod.rs", "pub struct A;\n");
        let net = ("server/src/net/mod.rs", "pub struct N;\n");
        assert_eq!(found(&[lib, (api.0, "use crate::net::N;\n"), net]), [""; 0]);
        let upwards = found(&[lib, api, (net.0, "use crate::api::A;\n")]);
        assert_eq!(
            upwards,
            ["server/src/net/mod.rs:1: `net` must not use `api`, which is not below it"]
        );
        assert_eq!(found(&[lib, api, net, ("server/src/loose.rs", "")]).len(), 1);
    }

    #[test]
    fn every_path_of_an_import_is_read() {
        let source = sample("crates/x/src/a.rs", "use crate::{a::{self as b, C as D}, e::*};\n");
        let (paths, _) = paths(&source, 1);
        let paths = paths.iter().map(|(path, name)| format!("{} {name}", path.join("::")));
        assert_eq!(paths.collect::<Vec<_>>(), ["crate::a b", "crate::a::C D", "crate::e::* *"]);
    }
}
