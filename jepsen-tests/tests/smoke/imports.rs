//! The node's modules import each other only in the order that the architecture states.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::repository::repository;

/// Returns the place of each module in the architecture's list.
fn stated_ranks() -> BTreeMap<String, usize> {
    let page = repository().join("docs/internals/architecture.md");
    let page = fs::read_to_string(page).expect("readable");
    let list = page.split("```").find(|it| it.trim().starts_with("cli >"));
    let levels = list.expect("the page has the list").split('>').enumerate();
    levels
        .flat_map(|(rank, names)| names.split(',').map(move |it| (it.trim().to_owned(), rank)))
        .collect()
}

/// Returns the modules that `source` names after `crate::`, outside comments and inline tests.
fn imports(source: &str) -> BTreeSet<&str> {
    let (code, _) = (source.split_once("#[cfg(test)]\nmod tests {")).unwrap_or((source, ""));
    let lines = code.lines().filter(|it| !it.trim_start().starts_with("//"));
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    lines
        .flat_map(|line| line.split("crate::").skip(1))
        .flat_map(|path| match path.strip_prefix('{') {
            Some(list) => list.split(',').map(str::trim).collect(),
            None => vec![path],
        })
        .filter_map(|path| path.split(|c| !is_name(c)).next())
        .collect()
}

/// Returns the text of each file at or under `path`, except for the tests.
fn sources(path: &Path) -> Vec<(String, String)> {
    let name = path.file_stem().expect("a name").to_string_lossy();
    if name.ends_with("tests") || name == "fuzz" {
        return Vec::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|it| sources(&it.expect("readable").path()))
            .collect(),
        Err(_) if path.extension().is_some_and(|it| it == "rs") => {
            let text = fs::read_to_string(path).expect("readable");
            vec![(path.display().to_string(), text)]
        }
        Err(_) => Vec::new(),
    }
}

#[test]
fn imports_are_found_in_every_form() {
    let source = "use crate::a::B;\nuse crate::{c, d::E};\n// crate::x\nfn f() { crate::g::h() }\n\
        #[cfg(test)]\nmod tests {\nuse crate::y;";
    assert_eq!(imports(source), ["a", "c", "d", "g"].into());
}

#[test]
fn a_module_imports_only_from_the_modules_after_it() {
    let (ranks, mut faults) = (stated_ranks(), Vec::new());
    for entry in fs::read_dir(repository().join("node/src")).expect("readable") {
        let path = entry.expect("readable").path();
        let module = path.file_stem().expect("a name").to_string_lossy();
        if ["lib", "main"].contains(&&*module) {
            continue;
        }
        let Some(rank) = ranks.get(&*module) else {
            faults.push(format!("the list lacks {module}"));
            continue;
        };
        for (file, source) in sources(&path) {
            for import in imports(&source) {
                if import != module && ranks.get(import).is_none_or(|it| it <= rank) {
                    faults.push(format!("{file} imports {import}"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
